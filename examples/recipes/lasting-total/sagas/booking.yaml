saga: booking
correlate: { order: event.aggregate_id }
starts_on: [order.placed]
on_event:
  order.placed:
    work:
      command: day.book
      id: = event.timestamp.date('UTC')
      payload: { cents: = event.payload.cents }
  book.accepted: { complete: true }
