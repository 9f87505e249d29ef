aggregate: account
initial_state: { tickets: 0 }
unique:
  email: state.?email
commands:
  open:
    events: [{ type: opened, payload: = command.payload }]
  apply:
    events: [{ type: applied }]
    reply: { ticket: = state.tickets + 1 }
  peek:
    - when: state.tickets > 0
      events: [{ type: peeked }]
      reply: = state.tickets
    - events: [{ type: peeked }]
events:
  opened: { set: { email: = event.payload.email } }
  applied: { set: { tickets: = state.tickets + 1 } }
  peeked: { set: { is_seen: true } }
schemas:
  commands:
    open: { type: object, required: [email], properties: { email: { type: string } } }
