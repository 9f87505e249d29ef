aggregate: user
initial_state: { status: new }
unique:
  email: state.email.lower()
schemas:
  commands:
    register: { type: object, required: [email], properties: { email: { type: string, format: email } } }
commands:
  register:
    - when: state.status == 'new'
      events: [{ type: registered, payload: { email: = command.payload.email } }]
events:
  registered: { set: { status: active, email: = event.payload.email } }
