# The money of one claim. It has the id of the claim, and no personal data.
aggregate: account
initial_state: { reserve: "0.00", committed: "0.00", payments: {} }

define:
  status_of(s, c): s.payments[?c.payload.payment].?status.orValue('unknown')
  with_status(s, e, to): "s.payments.merge({e.payload.payment: s.payments[e.payload.payment].merge({'status': to})})"

refusals:
  wrong_status:
    when: status_of(state, command) != 'proposed'
    refusal: { code: wrong_status, message: "= 'the payment is ' + status_of(state, command)" }
  wrong_status1:
    when: status_of(state, command) != 'approved'
    refusal: { code: wrong_status, message: "= 'the payment is ' + status_of(state, command)" }

commands:
  set_reserve:
    payload: { amount: schemas/money.yaml }
    cases:
      - when: command.payload.amount < state.committed
        refusal: { code: below_payments, message: "= 'payments of ' + string(state.committed) + ' are committed'" }
      - events: [{ type: reserve_set, payload: = command.payload }]
  propose:
    payload: { payment: string, claimant: string, amount: schemas/money.yaml, approver: string }
    steps:
      insurer: insurers[command.tenant_id]
    cases:
      - when: command.payload.payment in state.payments
        refusal: { code: exists, message: the payment exists }
      - when: state.committed + command.payload.amount > state.reserve
        refusal: { code: above_reserve, message: the reserve is too small }
      - events:
          - type: proposed
            payload:
              payment: = command.payload.payment
              claimant: = command.payload.claimant
              amount: = command.payload.amount
              approver: = command.payload.approver
              due: = business_days_after(command.timestamp, 2, insurer)
          - if: command.payload.amount <= decimal(insurer.four_eyes_above)
            type: approved
            payload: { payment: = command.payload.payment }
  approve:
    payload: schemas/payment.yaml
    refuse_if: [wrong_status]
    cases:
      - when: command.caller == state.payments[command.payload.payment].by
        refusal: { code: four_eyes, message: another adjuster must approve }
      - when: "!(state.payments[command.payload.payment].approver in [command.caller, 'anyone'])"
        refusal: { code: not_yours, message: the approval is assigned to somebody else }
      - events: [{ type: approved, payload: { payment: = command.payload.payment } }]
  reject:
    payload: schemas/payment.yaml
    refuse_if: [wrong_status]
    events: [{ type: rejected, payload: { payment: = command.payload.payment } }]
  reassign:
    payload: { payment: string, approver: string }
    refuse_if: [wrong_status]
    events: [{ type: reassigned, payload: = command.payload }]
  escalate:
    payload: schemas/payment.yaml
    refuse_if: [wrong_status]
    events:
      - { type: escalated, payload: { payment: = command.payload.payment } }
      - { type: reassigned, payload: { payment: = command.payload.payment, approver: anyone } }
  record_paid:
    payload: schemas/payment.yaml
    refuse_if: [wrong_status1]
    events: [{ type: paid, payload: { payment: = command.payload.payment, amount: "= state.payments[command.payload.payment].amount" } }]
  record_failed:
    payload: schemas/payment.yaml
    refuse_if: [wrong_status1]
    events: [{ type: payment_failed, payload: { payment: = command.payload.payment } }]

events:
  reserve_set: { set: { reserve: = event.payload.amount } }
  proposed:
    set:
      committed: = state.committed + event.payload.amount
      payments: "= state.payments.merge({event.payload.payment: {'status': 'proposed', 'amount': event.payload.amount, 'by': event.caller, 'approver': event.payload.approver}})"
  approved: { set: { payments: "= with_status(state, event, 'approved')" } }
  paid: { set: { payments: "= with_status(state, event, 'paid')" } }
  escalated: {}
  reassigned:
    set:
      payments: "= state.payments.merge({event.payload.payment: state.payments[event.payload.payment].merge({'approver': event.payload.approver})})"
  rejected:
    set:
      committed: = state.committed - state.payments[event.payload.payment].amount
      payments: "= with_status(state, event, 'rejected')"
  payment_failed:
    set:
      committed: = state.committed - state.payments[event.payload.payment].amount
      payments: "= with_status(state, event, 'failed')"
