# The erasure waits for it, and for its descendants. None of them waits for its last step.
saga: removal
starts_on: [item.erased]
correlate: { item.erased: event.aggregate_id }
on_event:
  item.erased: { set: { id: = event.aggregate_id }, timers: [{ name: later, after: 400ms }] }
  later.fired: { work: [{ name: part, saga: { name: removal_part, id: = state.id, payload: { id: = state.id } } }], complete: true }
