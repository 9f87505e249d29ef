aggregate: customer
initial_state: { status: new }
personal: [email]
retention: { after: [closed], keep: 30d, command: forget }

commands:
  register:
    payload: { email: string, city: { type: string, enum: [Graz, Linz] } }
    cases:
      - when: state.status == 'new'
        events: [{ type: registered, payload: { email: = command.payload.email, city: = command.payload.city } }]
  close:
    - when: state.status == 'active'
      events: [{ type: closed }]
  reopen:
    - when: state.status == 'closed'
      events: [{ type: reopened }]
  forget:
    - when: state.status == 'closed'
      erase: true
    - refusal: { code: not_closed, message: only a closed account can be erased }

events:
  registered: { set: { status: active, email: = event.payload.email } }
  closed: { set: { status: closed } }
  reopened: { set: { status: active } }
