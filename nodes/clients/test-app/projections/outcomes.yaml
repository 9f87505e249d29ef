projection: outcomes
on:
  note.print_ended:
    view_id: event.aggregate_id
    project: { view: { trigger: = event.payload.trigger, payload: = event.payload.payload } }
