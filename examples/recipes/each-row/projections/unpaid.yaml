projection: unpaid
view_id: event.aggregate_id
on:
  invoice.issued: { view: { due_at: = event.payload.due_at } }
  invoice.paid: { delete: true }
