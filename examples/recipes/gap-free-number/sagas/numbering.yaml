saga: numbering
correlate: { invoice.issued: event.aggregate_id }
starts_on: [invoice.issued]
on_event:
  invoice.issued:
    work:
      - name: take
        command:
          aggregate: series
          id: = string(event.timestamp.getFullYear())
          name: take
          payload: { invoice: = event.aggregate_id }
  take.accepted: { complete: true }
  take.refused: { complete: true }
