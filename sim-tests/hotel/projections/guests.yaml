projection: guests
indexes: { by_email: [email] }
on:
  guest.arrived: { view_id: event.aggregate_id, project: { view: { email: = event.payload.email } } }
