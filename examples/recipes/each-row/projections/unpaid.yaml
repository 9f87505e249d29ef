projection: unpaid
on:
  invoice.issued: { view_id: event.aggregate_id, project: { view: { due_at: = event.payload.due_at } } }
  invoice.paid: { view_id: event.aggregate_id, project: { delete: true } }
