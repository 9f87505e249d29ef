aggregate: user
initial_state: {}
commands:
  save:
    payload: { name: string, email: string }
    events: [{ type: saved, payload: = command.payload }]
events:
  saved: {}
