aggregate: invoice
initial_state: { status: draft }
commands:
  issue:
    - when: state.status == 'draft'
      events: [{ type: issued }]
events:
  issued: { set: { status: issued } }
