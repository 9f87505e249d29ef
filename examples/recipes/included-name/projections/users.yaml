projection: users
view_id: event.aggregate_id
on:
  user.saved: { view: { name: = event.payload.name, email: = event.payload.email } }
