projection: messages
indexes:
  by_sender: [sender, -sent_at]
  by_recipient: [recipient, -sent_at]
on:
  message.sent:
    view_id: event.aggregate_id
    project:
      view: { sender: = event.payload.sender, recipient: = event.payload.recipient, text: = event.payload.text, sent_at: = event.timestamp }
