# A payment: requested, authorised, then captured or released.
aggregate: payment
initial_state: { status: none }

refusals:
  not_authorised:
    when: state.status != 'authorised'
    refusal: { code: not_authorised, message: "= 'the payment is ' + state.status" }

commands:
  request:
    payload:
      amount: { type: string, pattern: '^[0-9]{1,9}\.[0-9]{2}$' }
      card: string
    cases:
      - when: state.status != 'none'
        refusal: { code: exists, message: "= 'the payment is ' + state.status" }
      - events:
          - type: requested
            payload: { amount: = command.payload.amount, card: = command.payload.card }

  # By the shop, when the goods are sent.
  capture:
    refuse_if: [not_authorised]
    events: [{ type: capture_requested }]

  # The other commands are for the saga.
  authorise:
    events: [{ type: authorised }]
  settle:
    events: [{ type: captured }]
  fail:
    payload: { reason: string }
    events: [{ type: failed, payload: { reason: = command.payload.reason } }]
  release:
    refuse_if: [not_authorised]
    events: [{ type: released }]

events:
  requested: { set: { status: requested } }
  authorised: { set: { status: authorised } }
  capture_requested: { set: { status: capturing } }
  captured: { set: { status: captured } }
  failed: { set: { status: failed } }
  released: { set: { status: released } }
