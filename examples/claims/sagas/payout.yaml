# One payment: escalate it if nobody decides, and send it to the bank once it is approved.
saga: payout
correlate:
  account: event.aggregate_id + ':' + event.payload.payment
starts_on: [account.proposed]
on_event:
  account.proposed:
    state: { claim: = event.aggregate_id, payment: = event.payload.payment, claimant: = event.payload.claimant, amount: = event.payload.amount }
    timers: [{ name: overdue, at: = event.payload.due }]
  overdue.fired:
    work: { command: account.escalate, id: = state.claim, payload: { payment: = state.payment } }
  escalate.refused: {}
  account.rejected: { complete: true }
  account.approved:
    cancel: [overdue]
    work: { name: payee, read: { aggregate: claimant, id: = state.claimant } }
  payee.succeeded:
    work:
      name: pay
      effect: transfer
      payload: { iban: = event.payload.iban, amount: = state.amount, reference: "= state.claim + ':' + state.payment" }
  payee.failed, pay.failed:
    work: { name: failure, command: account.record_failed, id: = state.claim, payload: { payment: = state.payment } }
  pay.succeeded:
    work: { name: record, command: account.record_paid, id: = state.claim, payload: { payment: = state.payment } }
  record.accepted, failure.accepted, record.refused, failure.refused: { complete: true }
