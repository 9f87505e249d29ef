saga: booking
correlate: { order.placed: event.aggregate_id }
starts_on: [order.placed]
on_event:
  order.placed:
    work:
      - name: book
        command:
          aggregate: day
          id: = event.timestamp.date('UTC')
          name: book
          payload: { cents: = event.payload.cents }
  book.accepted: { complete: true }
