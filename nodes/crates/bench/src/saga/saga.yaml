# One event in, two effects one after the other, the end.
saga: order
correlate: { order.placed: event.aggregate_id }
starts_on: [order.placed]
on_event:
  order.placed:
    state: { cents: = event.payload.cents }
    work: [{ name: reserve, effect: { name: reserve, payload: { order: = event.aggregate_id } } }]
  reserve.succeeded:
    set: { reservation: = event.payload.id }
    work: [{ name: charge, effect: { name: charge, payload: { cents: = state.cents } } }]
  charge.succeeded:
    set: { charge: = event.payload.id }
    complete: true
