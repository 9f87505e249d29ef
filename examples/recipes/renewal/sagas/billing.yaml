saga: billing
runs: many
correlate: { subscription: event.aggregate_id }
starts_on: [subscription.billed]
on_event:
  subscription.billed:
    state: { id: = event.aggregate_id, renews_at: = event.payload.since.addMonths(event.payload.month) }
    work: { effect: charge, payload: { id: = event.aggregate_id, month: = event.payload.month } }
  charge.succeeded: { timers: [{ name: renewal, at: = state.renews_at }] }
  charge.failed:
    work: { command: subscription.cancel, id: = state.id }
  renewal.fired:
    work: { command: subscription.renew, id: = state.id }
  renew.accepted, renew.refused, cancel.accepted, cancel.refused: { complete: true }
