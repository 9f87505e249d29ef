aggregate: page
initial_state: { text: "", is_stale: false }
commands:
  edit:
    payload: { text: string }
    events:
      - { if: "!state.is_stale", type: went_stale }
      - { type: edited, payload: { text: = command.payload.text } }
  collect:
    events: [{ type: collected }]
    reply: { text: = state.text }
events:
  went_stale: { set: { is_stale: true } }
  edited: { set: { text: = event.payload.text } }
  collected: { set: { is_stale: false } }
