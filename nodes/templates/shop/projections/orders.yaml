# One row for each order.
projection: orders
view_id: event.aggregate_id
on:
  order.placed: { view: { status: placed, cents: = event.payload.cents } }
  order.paid: { set: { status: paid } }
  order.cancelled: { set: { status: cancelled, reason: = event.payload.reason } }
