aggregate: user
initial_state: { status: new }
schemas:
  commands:
    register: { type: object, required: [email], properties: { email: { type: string, format: email } } }
commands:
  register:
    - when: state.status == 'new'
      events: [{ type: requested, payload: { email: = command.payload.email.lower() } }]
  activate: { events: [{ type: activated }] }
  reject: { events: [{ type: rejected }] }
events:
  requested: { set: { status: pending, email: = event.payload.email } }
  activated: { set: { status: active } }
  rejected: { set: { status: rejected } }
