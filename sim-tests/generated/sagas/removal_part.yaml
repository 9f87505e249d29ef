# It is the child of `removal`.
saga: removal_part
starts_on: [parent.started]
on_event:
  parent.started:
    set: { id: = event.payload.id }
    work: [{ name: step, saga: { name: removal_step, id: = event.payload.id, payload: { id: = event.payload.id } } }]
    complete: true
