aggregate: expense
initial_state: { status: new }
schemas:
  commands:
    close: { type: object, required: [status], properties: { status: { type: string } } }
commands:
  submit:
    - when: state.status == 'new'
      events: [{ type: submitted }]
  close:
    - when: state.status == 'submitted'
      events: [{ type: closed, payload: { status: = command.payload.status } }]
events:
  submitted: { set: { status: submitted } }
  closed: { set: { status: = event.payload.status } }
