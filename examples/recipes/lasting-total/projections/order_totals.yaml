# For comparison: this total loses an order when that is erased.
projection: order_totals
on:
  order.placed:
    view_id: event.timestamp.date('UTC')
    project: { set: { cents: = view.?cents.orValue(0) + event.payload.cents } }
