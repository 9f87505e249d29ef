aggregate: expense
initial_state: { status: new }
commands:
  submit:
    - when: state.status == 'new'
      events: [{ type: submitted }]
  close:
    payload: { status: string }
    cases:
      - when: state.status == 'submitted'
        events: [{ type: closed, payload: { status: = command.payload.status } }]
events:
  submitted: { set: { status: submitted } }
  closed: { set: { status: = event.payload.status } }
