# It is the child of `by_result`.
saga: by_state
starts_on: [parent.started]
on_event:
  parent.started: { set: { id: = event.payload.id }, work: [{ name: get, read: { aggregate: item, id: = event.payload.id } }] }
  get.succeeded: { result: = event.payload, complete: true }
  get.failed: { complete: true }
