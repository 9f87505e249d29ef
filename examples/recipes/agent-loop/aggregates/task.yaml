aggregate: task
initial_state: { is_asked: false }
commands:
  ask:
    payload: { question: string, account: string, is_urgent: boolean }
    cases:
      - when: "!state.is_asked"
        events: [{ type: asked, payload: = command.payload }]
events:
  asked: { set: { is_asked: true } }
