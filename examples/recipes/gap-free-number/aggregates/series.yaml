aggregate: series
initial_state: { last: 0 }
schemas:
  commands:
    take: { type: object, required: [invoice], properties: { invoice: { type: string } } }
commands:
  take:
    events: [{ type: taken, payload: { number: = state.last + 1, invoice: = command.payload.invoice } }]
events:
  taken: { set: { last: = event.payload.number } }
