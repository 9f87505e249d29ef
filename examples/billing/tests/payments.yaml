# How an invoice is paid, or not.
- test: an invoice is taxed, charged, confirmed by a webhook, rendered and announced
  effects:
    quote_tax: { succeeded: { tax_cents: 190 } }
    charge: { succeeded: { id: pi_1, status: processing } }
    render_pdf: { succeeded: { file: s-1.pdf } }
    notify: { succeeded: {} }
  steps:
    - command: subscription.subscribe
      id: s
      payload:
        net_cents: 1000
        customer: { name: Example Ltd, country: DE, provider_id: cus_1, payment_method: pm_1, webhook_url: "https://customer.example/hooks" }
      then:
        requests:
          - { effect: quote_tax }
          - { effect: charge, body: { amount: 1190, metadata: { invoice: s-1, attempt: 1 } } }
        views: { invoices/s-1: { status: open, cents: 1190 } }
    - webhook: stripe
      body: { id: evt_1, type: payment_intent.succeeded, data: { object: { id: pi_1, metadata: { invoice: s-1, attempt: "1" } } } }
      then:
        requests:
          - { effect: render_pdf, body: { invoice: s-1, net_cents: 1000, tax_cents: 190 } }
          - { effect: notify, url: "https://customer.example/hooks", body: { type: invoice.paid, data: { pdf: s-1.pdf } } }
        views: { invoices/s-1: { status: paid, payment: pi_1 } }
        timers: [month]

- test: without a webhook, the provider is asked until it knows
  given:
    - command: subscription.subscribe
      id: s
      payload:
        net_cents: 1000
        customer: { name: Example Ltd, country: DE, provider_id: cus_1, payment_method: pm_1, webhook_url: "https://customer.example/hooks" }
  effects:
    quote_tax: { succeeded: { tax_cents: 190 } }
    charge: { succeeded: { id: pi_1, status: processing } }
    get_payment:
      - { succeeded: { id: pi_1, status: processing, metadata: { attempt: "1" } } }
      - { succeeded: { id: pi_1, status: succeeded, metadata: { attempt: "1" } } }
  steps:
    - wait: 1h
      then: { requests: [{ effect: get_payment }], events: [] }
    - wait: 1h
      then: { views: { invoices/s-1: { status: paid } } }
    - webhook: stripe
      body: { id: evt_1, type: payment_intent.succeeded, data: { object: { id: pi_1, metadata: { invoice: s-1, attempt: "1" } } } }
      then: { refusal: { code: not_open }, events: [] }

- test: a failed payment is tried again after three days, and its late webhook does not count twice
  given:
    - command: subscription.subscribe
      id: s
      payload:
        net_cents: 1000
        customer: { name: Example Ltd, country: DE, provider_id: cus_1, payment_method: pm_1, webhook_url: "https://customer.example/hooks" }
  effects:
    quote_tax: { succeeded: { tax_cents: 190 } }
    charge: { succeeded: { id: pi_1, status: processing } }
    get_payment: { succeeded: { id: pi_1, status: requires_payment_method, metadata: { attempt: "1" } } }
  steps:
    - wait: 1h
      then: { views: { invoices/s-1: { status: overdue } } }
    - wait: 3d
      then: { requests: [{ effect: charge, body: { metadata: { attempt: 2 } } }] }
    - webhook: stripe
      body: { id: evt_1, type: payment_intent.payment_failed, data: { object: { id: pi_1, metadata: { invoice: s-1, attempt: "1" } } } }
      then: { refusal: { code: not_open }, events: [] }
    - webhook: stripe
      body: { id: evt_2, type: payment_intent.payment_failed, data: { object: { id: pi_1, metadata: { invoice: s-1, attempt: "2" } } } }
      then: { events: [{ event: invoice.payment_failed, payload: { attempt: 2 } }] }

- test: the third declined payment writes the invoice off, and cancels the subscription
  given:
    - command: subscription.subscribe
      id: s
      payload:
        net_cents: 1000
        customer: { name: Example Ltd, country: DE, provider_id: cus_1, payment_method: pm_1, webhook_url: "https://customer.example/hooks" }
  effects:
    quote_tax: { succeeded: { tax_cents: 190 } }
    charge: { status: 402 }
    notify: { succeeded: {} }
  wait: 6d
  then:
    requests: [{ effect: charge }, { effect: charge }, { effect: notify, body: { type: invoice.written_off } }]
    views: { invoices/s-1: { status: written_off } }
    state: { subscription/s: { status: cancelled } }
    timers: []

- test: a payment that is declined after an unclear response waits for an operator
  effects:
    quote_tax: { succeeded: { tax_cents: 190 } }
    charge: [{ status: 500 }, { status: 402 }]
  command: subscription.subscribe
  id: s
  payload:
    net_cents: 1000
    customer: { name: Example Ltd, country: DE, provider_id: cus_1, payment_method: pm_1, webhook_url: "https://customer.example/hooks" }
  then: { parked: [charge], views: { invoices/s-1: { status: open } } }

- test: a failed PDF and a dead receiver need no operator
  given:
    - command: subscription.subscribe
      id: s
      payload:
        net_cents: 1000
        customer: { name: Example Ltd, country: DE, provider_id: cus_1, payment_method: pm_1, webhook_url: "https://customer.example/hooks" }
  effects:
    quote_tax: { succeeded: { tax_cents: 190 } }
    charge: { succeeded: { id: pi_1, status: processing } }
    render_pdf: { failed: { error: no fonts } }
    notify: { status: 503 }
  steps:
    - webhook: stripe
      body: { id: evt_1, type: payment_intent.succeeded, data: { object: { id: pi_1, metadata: { invoice: s-1, attempt: "1" } } } }
      then: { requests: [{ effect: render_pdf }, { effect: notify, body: { data: { pdf: null } } }] }
    - wait: 4d
      then: { sagas: { notification/s-1: { status: completed } } }

- test: a payment that is not for an invoice is ignored
  webhook: stripe
  body: { id: evt_1, type: payment_intent.succeeded, data: { object: { id: pi_1, metadata: {} } } }
  then: { events: [] }
