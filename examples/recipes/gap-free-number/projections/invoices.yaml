projection: invoices
on:
  series.taken:
    view_id: event.payload.invoice
    project: { view: { year: = event.aggregate_id, number: = event.payload.number } }
