role: member
commands:
  message.send: { when: payload.sender == caller.id }
views:
  messages: { rows: row.sender == caller.id || row.recipient == caller.id }
