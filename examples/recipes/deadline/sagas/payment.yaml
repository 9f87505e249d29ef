saga: payment
correlate: { order.placed: event.aggregate_id, order.paid: event.aggregate_id }
starts_on: [order.placed]
on_event:
  order.placed:
    state: { order: = event.aggregate_id }
    timers: [{ name: deadline, at: = event.timestamp + duration('15m') }]
  order.paid: { complete: true }
  deadline.fired:
    work: [{ name: expire, command: { aggregate: order, id: = state.order, name: expire } }]
  expire.accepted: { complete: true }
  expire.refused: {} # The payment came first, and its event follows.
