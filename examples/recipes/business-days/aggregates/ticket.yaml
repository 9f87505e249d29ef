aggregate: ticket
initial_state: { status: new }
commands:
  open:
    - when: state.status == 'new'
      events:
        - type: opened
          payload:
            due_at: = business_days_after(command.timestamp, 5)
events:
  opened: { set: { status: open, due_at: = event.payload.due_at } }
