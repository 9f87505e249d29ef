projection: invoices
view_id: event.payload.invoice
on:
  series.taken: { view: { year: = event.aggregate_id, number: = event.payload.number } }
