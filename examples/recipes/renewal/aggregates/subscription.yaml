aggregate: subscription
initial_state: { status: new, month: 0 }
commands:
  subscribe:
    - when: state.status == 'new'
      events: [{ type: billed, payload: { month: 1, since: = command.timestamp } }]
  renew:
    - when: state.status == 'active'
      events: [{ type: billed, payload: { month: = state.month + 1, since: = state.since } }]
  cancel:
    - when: state.status == 'active'
      events: [{ type: cancelled }]
events:
  billed: { set: { status: active, month: = event.payload.month, since: = event.payload.since } }
  cancelled: { set: { status: cancelled } }
