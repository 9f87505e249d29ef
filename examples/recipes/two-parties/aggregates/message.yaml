aggregate: message
initial_state: { sent: false }
schemas:
  commands:
    send:
      type: object
      required: [sender, recipient, text]
      properties: { sender: { type: string }, recipient: { type: string }, text: { type: string } }
commands:
  send:
    - when: "!state.sent"
      events: [{ type: sent, payload: = command.payload }]
events:
  sent: { set: { sent: true } }
