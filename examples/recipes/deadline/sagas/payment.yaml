saga: payment
correlate: { order: event.aggregate_id }
starts_on: [order.placed]
on_event:
  order.placed:
    state: { order: = event.aggregate_id }
    timers: [{ name: deadline, at: = event.timestamp + duration('15m') }]
  order.paid: { complete: true }
  deadline.fired:
    work: { command: order.expire, id: = state.order }
  expire.accepted: { complete: true }
  expire.refused: {} # The payment came first, and its event follows.
