# Tells the customer how an invoice has ended. A paid invoice gets its PDF first.
saga: notification
correlate:
  invoice.paid: event.aggregate_id
  invoice.written_off: event.aggregate_id
starts_on: [invoice.paid, invoice.written_off]

on_event:
  invoice.paid:
    state: { invoice: = event.aggregate_id, url: = event.payload.details.customer.webhook_url }
    work:
      - name: pdf
        effect:
          name: render_pdf
          payload:
            invoice: = event.aggregate_id
            name: = event.payload.details.customer.name
            paid_on: = event.timestamp.date()
            net_cents: = event.payload.details.net_cents
            tax_cents: = event.payload.details.tax_cents
  pdf.succeeded:
    work:
      - name: notify
        effect:
          name: notify
          payload: { url: = state.url, type: invoice.paid, data: { invoice: = state.invoice, pdf: = event.payload.file } }
  pdf.failed:
    work:
      - name: notify
        effect:
          name: notify
          payload: { url: = state.url, type: invoice.paid, data: { invoice: = state.invoice, pdf: null } }
  invoice.written_off:
    work:
      - name: notify
        effect:
          name: notify
          payload: { url: = event.payload.details.customer.webhook_url, type: invoice.written_off, data: { invoice: = event.aggregate_id } }
  notify.succeeded: { complete: true }
  # A receiver that is gone needs no operator.
  notify.failed: { complete: true }
