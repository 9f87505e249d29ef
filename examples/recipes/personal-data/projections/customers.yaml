# Its rows have the ids of the customers, so an erasure removes them.
projection: customers
on:
  customer.registered: { view_id: event.aggregate_id, project: { view: { email: = event.payload.email } } }
