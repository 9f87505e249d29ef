# The view of the example shop, without its index.
projection: order_summary
on:
  order.order_placed:
    view_id: event.aggregate_id
    project:
      view:
        status: placed
        sku: = event.payload.sku
        qty: = event.payload.qty
        cents: = event.payload.cents
  order.order_confirmed:
    view_id: event.aggregate_id
    project:
      set: { status: paid }
  order.order_invoiced:
    view_id: event.aggregate_id
    project:
      set: { invoice: = event.payload.invoice }
  order.order_shipped:
    view_id: event.aggregate_id
    project:
      set: { status: shipped, parcel: = event.payload.parcel }
  order.order_cancelled:
    view_id: event.aggregate_id
    project:
      set: { status: cancelled, reason: = event.payload.reason }
