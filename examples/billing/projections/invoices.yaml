# One row for each invoice.
projection: invoices
on:
  invoice.issued:
    view_id: event.aggregate_id
    project:
      view:
        subscription: = event.payload.subscription
        cents: = event.payload.net_cents + event.payload.tax_cents
        status: open
  invoice.payment_failed:
    view_id: event.aggregate_id
    project: { set: { status: overdue } }
  invoice.paid:
    view_id: event.aggregate_id
    project: { set: { status: paid, payment: = event.payload.payment } }
  invoice.written_off:
    view_id: event.aggregate_id
    project: { set: { status: written_off } }
