# Bills a subscription each month, until it is cancelled. An invoice that is written off cancels it.
saga: renewal
correlate:
  subscription.subscribed: event.aggregate_id
  subscription.billed: event.aggregate_id
  subscription.cancelled: event.aggregate_id
  invoice.written_off: event.payload.details.subscription
starts_on: [subscription.subscribed]

on_event:
  subscription.subscribed:
    state: { subscription: = event.aggregate_id }
    timers: [{ name: month, at: = event.payload.starts_at }]
  month.fired:
    work: [{ name: bill, command: { aggregate: subscription, id: = state.subscription, name: bill } }]
  subscription.billed:
    timers: [{ name: month, at: = event.payload.renews_at }]
  invoice.written_off:
    work: [{ name: stop, command: { aggregate: subscription, id: = state.subscription, name: cancel, payload: { reason: unpaid } } }]
  subscription.cancelled: { complete: true }
