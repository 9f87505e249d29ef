aggregate: user
initial_state: { status: new }
unique:
  email: state.email.lower()
commands:
  register:
    payload: { email: { type: string, format: email } }
    cases:
      - when: state.status == 'new'
        events: [{ type: registered, payload: { email: = command.payload.email } }]
events:
  registered: { set: { status: active, email: = event.payload.email } }
