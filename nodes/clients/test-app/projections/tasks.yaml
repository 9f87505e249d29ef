projection: tasks
# With its program for `erased`, an erasure leaves a mark on its responses.
on_erasure: keep
references: { note: notes }
indexes: { by_words: ["words(title, place.city)"] }
on:
  task.planned:
    view_id: event.aggregate_id
    project: { view: = event.payload }
  # A division by zero makes the view incomplete.
  task.divided:
    view_id: event.aggregate_id
    project: { set: { hours: = 8 / event.payload.by } }
  task.erased:
    view_id: event.aggregate_id
    project: { delete: true }
