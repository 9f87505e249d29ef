# Two aggregate types write a row, and an erasure deletes it.
projection: profiles
indexes: { by_email: [email] }
on:
  item.opened: { view_id: event.aggregate_id, project: { set: { email: = event.payload.email } } }
  tally.recorded: { view_id: "event.aggregate_id + ''", project: { set: { version: = event.version } } }
