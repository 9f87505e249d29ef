# Its rows have the ids of the customers, so an erasure removes them.
projection: customers
view_id: event.aggregate_id
on:
  customer.registered: { view: { email: = event.payload.email } }
