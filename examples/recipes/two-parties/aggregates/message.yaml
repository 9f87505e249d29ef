aggregate: message
initial_state: { sent: false }
commands:
  send:
    payload: { sender: string, recipient: string, text: string }
    cases:
      - when: "!state.sent"
        events: [{ type: sent, payload: = command.payload }]
events:
  sent: { set: { sent: true } }
