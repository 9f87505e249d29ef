aggregate: order
initial_state: { status: new }
commands:
  place:
    - when: state.status == 'new'
      events: [{ type: placed }]
  pay:
    - when: state.status == 'placed'
      events: [{ type: paid }]
  expire:
    - when: state.status == 'placed'
      events: [{ type: expired }]
events:
  placed: { set: { status: placed } }
  paid: { set: { status: paid } }
  expired: { set: { status: expired } }
