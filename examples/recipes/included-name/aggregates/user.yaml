aggregate: user
initial_state: {}
schemas:
  commands:
    save: { type: object, required: [name, email], properties: { name: { type: string }, email: { type: string } } }
commands:
  save: { events: [{ type: saved, payload: = command.payload }] }
events:
  saved: {}
