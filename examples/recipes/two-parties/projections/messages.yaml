projection: messages
indexes:
  by_sender: [sender, -sent_at]
  by_recipient: [recipient, -sent_at]
view_id: event.aggregate_id
on:
  message.sent:
    view: { sender: = event.payload.sender, recipient: = event.payload.recipient, text: = event.payload.text, sent_at: = event.timestamp }
