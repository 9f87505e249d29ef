saga: billing
runs: many
correlate: { subscription.billed: event.aggregate_id }
starts_on: [subscription.billed]
on_event:
  subscription.billed:
    state: { id: = event.aggregate_id, renews_at: = event.payload.since.addMonths(event.payload.month) }
    work: [{ name: charge, effect: { name: charge, payload: { id: = event.aggregate_id, month: = event.payload.month } } }]
  charge.succeeded: { timers: [{ name: renewal, at: = state.renews_at }] }
  charge.failed:
    work: [{ name: cancel, command: { aggregate: subscription, id: = state.id, name: cancel } }]
  renewal.fired:
    work: [{ name: renew, command: { aggregate: subscription, id: = state.id, name: renew } }]
  renew.accepted: { complete: true }
  renew.refused: { complete: true }
  cancel.accepted: { complete: true }
  cancel.refused: { complete: true }
