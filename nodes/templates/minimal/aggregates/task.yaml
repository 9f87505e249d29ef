# A task is added, and finished once.
aggregate: task
initial_state: { status: none }

commands:
  add:
    payload: { title: { type: string, minLength: 1 } }
    cases:
      - when: state.status != 'none'
        refusal: { code: exists, message: the task exists already }
      - events: [{ type: added, payload: { title: = command.payload.title } }]
  finish:
    - when: state.status != 'open'
      refusal: { code: not_open, message: the task is not open }
    - events: [{ type: finished }]

events:
  added: { set: { status: open } }
  finished: { set: { status: finished } }
