# Issues one invoice, and charges it until it is paid or written off.
saga: collection
correlate:
  subscription.billed: event.payload.invoice
  invoice.paid: event.aggregate_id
  invoice.payment_failed: event.aggregate_id
  invoice.written_off: event.aggregate_id
starts_on: [subscription.billed]

define:
  payment_request(s): >-
    {'invoice': s.invoice, 'attempt': s.attempt, 'cents': s.net_cents + s.tax_cents,
     'customer': s.customer.provider_id, 'payment_method': s.customer.payment_method}

on_event:
  subscription.billed:
    state:
      invoice: = event.payload.invoice
      subscription: = event.aggregate_id
      customer: = event.payload.customer
      net_cents: = event.payload.net_cents
      attempt: 1
    work:
      - name: tax
        effect: { name: quote_tax, payload: { net_cents: = event.payload.net_cents, country: = event.payload.customer.country } }
  tax.succeeded:
    set: { tax_cents: = event.payload.tax_cents }
    work:
      - name: issue
        command:
          aggregate: invoice
          id: = state.invoice
          name: issue
          payload:
            subscription: = state.subscription
            customer: = state.customer
            net_cents: = state.net_cents
            tax_cents: = event.payload.tax_cents
  # Only an operator can fail this call. Then the month is not invoiced.
  tax.failed: { complete: true }
  issue.accepted:
    work: [{ name: charge, item: = state.attempt, effect: { name: charge, payload: = payment_request(state) } }]
  issue.refused: { complete: true }

  # The provider has taken the payment on. Its webhook tells the invoice how it ended, even before this response.
  charge.succeeded:
    when: event.item == state.attempt
    set: { payment: = event.payload.id }
    timers: [{ name: patience, after: "${var:patience}" }]
  charge.failed:
    work: [{ name: record_failure, command: { aggregate: invoice, id: = state.invoice, name: record_failure, payload: { attempt: = event.item } } }]

  # No webhook has come, so ask the provider. If the webhook arrives meanwhile, the invoice refuses the second report.
  patience.fired:
    work: [{ name: ask, effect: { name: get_payment, payload: { id: = state.payment } } }]
  ask.succeeded:
    - when: event.payload.status == 'succeeded'
      work: [{ name: record_payment, command: { aggregate: invoice, id: = state.invoice, name: record_payment, payload: { payment: = event.payload.id } } }]
    - when: event.payload.status in ['requires_payment_method', 'canceled']
      work:
        - name: record_failure
          command: { aggregate: invoice, id: = state.invoice, name: record_failure, payload: { attempt: = int(event.payload.metadata.attempt) } }
    - timers: [{ name: patience, after: "${var:patience}" }]
  ask.failed:
    timers: [{ name: patience, after: "${var:patience}" }]

  invoice.payment_failed:
    set: { attempt: = event.payload.attempt + 1 }
    cancel: [patience]
    timers: [{ name: retry, after: = payment_retry_after }]
  retry.fired:
    work: [{ name: charge, item: = state.attempt, effect: { name: charge, payload: = payment_request(state) } }]
  invoice.paid: { complete: true }
  invoice.written_off: { complete: true }
