projection: customers
on:
  customer.registered:
    view_id: event.aggregate_id
    project: { view: { email: = event.payload.email, tier: = event.payload.tier, edition: "${var:edition}" } }
  customer.changed: { view_id: event.aggregate_id, project: { set: { email: = event.payload.email } } }
