aggregate: item
initial_state: { label: null, email: null }
commands:
  open:
    events:
      - { type: opened, payload: = command.payload }
      # Two runs whose start events have the same time.
      - if: has(command.payload.again)
        type: opened
        payload: { id: = command.payload.id, path: = command.payload.again, luck: 0, email: = command.payload.email }
  touch: { events: [{ type: touched, payload: = command.payload }] }
  complain: { refusal: { code: absent, message: "= 'we write to ' + string(state.email)" } }
  forget: { erase: true }
  tell: { events: [{ type: told }], reply: { email: = state.email } }
  label: { events: [{ type: labelled, payload: = command.payload }] }
events:
  opened: { set: { is_open: true, email: = event.payload.email } }
  told: {}
  touched: { set: { is_touched: true } }
  labelled: { set: { label: = event.payload.label } }
