# One row for each task.
projection: tasks
view_id: event.aggregate_id
on:
  task.added: { view: { title: = event.payload.title, status: open } }
  task.finished: { set: { status: finished } }
