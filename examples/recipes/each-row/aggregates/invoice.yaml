aggregate: invoice
initial_state: { status: new, reminders: 0 }
commands:
  issue:
    - when: state.status == 'new'
      events: [{ type: issued, payload: { due_at: = command.timestamp + duration('14d') } }]
  pay:
    - when: state.status == 'open'
      events: [{ type: paid }]
  remind:
    - when: state.status == 'open'
      events: [{ type: reminded }]
events:
  issued: { set: { status: open } }
  paid: { set: { status: paid } }
  reminded: { set: { reminders: = state.reminders + 1 } }
