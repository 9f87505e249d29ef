saga: numbering
correlate: { invoice: event.aggregate_id }
starts_on: [invoice.issued]
on_event:
  invoice.issued:
    work:
      command: series.take
      id: = string(event.timestamp.getFullYear())
      payload: { invoice: = event.aggregate_id }
  take.accepted, take.refused: { complete: true }
