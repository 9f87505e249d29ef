aggregate: series
initial_state: { last: 0 }
commands:
  take:
    payload: { invoice: string }
    events: [{ type: taken, payload: { number: = state.last + 1, invoice: = command.payload.invoice } }]
events:
  taken: { set: { last: = event.payload.number } }
