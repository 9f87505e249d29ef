saga: collect
correlate: { order.paid: event.aggregate_id }
starts_on: [parent.started]
on_event:
  parent.started:
    state: { order: = event.payload.order, half: false }
    work: [{ name: take, effect: { name: charge, payload: { order: = event.payload.order } } }]
  take.succeeded: [{ when: state.half, complete: true }, { set: { half: true } }]
  order.paid: [{ when: state.half, complete: true }, { set: { half: true } }]
  take.failed: { compensate: true }
compensation:
  take: { work: [{ name: back, effect: { name: refund, payload: { order: = state.order } } }] }
