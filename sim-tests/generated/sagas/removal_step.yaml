# It is the child of `removal_part`.
saga: removal_step
starts_on: [parent.started]
on_event:
  parent.started: { set: { id: = event.payload.id }, timers: [{ name: later, after: 800ms }] }
  later.fired: { work: [{ name: note, command: { aggregate: tally, id: = state.id, name: note, payload: {} } }], complete: true }
