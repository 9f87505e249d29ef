# For comparison: this total loses an order when that is erased.
projection: order_totals
view_id: event.timestamp.date('UTC')
on:
  order.placed: { set: { cents: = view.?cents.orValue(0) + event.payload.cents } }
