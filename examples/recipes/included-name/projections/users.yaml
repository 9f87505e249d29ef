projection: users
on:
  user.saved:
    view_id: event.aggregate_id
    project: { view: { name: = event.payload.name, email: = event.payload.email } }
