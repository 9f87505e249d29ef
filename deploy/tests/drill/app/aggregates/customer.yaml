aggregate: customer
initial_state: {}
unique: { email: state.?email }
commands:
  register: { events: [{ type: registered, payload: = command.payload }] }
  change: { events: [{ type: changed, payload: = command.payload }] }
events:
  registered: { set: { email: = event.payload.email } }
  changed: { set: { email: = event.payload.email } }
