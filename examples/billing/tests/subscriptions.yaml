# When a subscription is billed.
- test: each month is billed once, until the customer cancels
  at: 2026-01-31T12:00:00Z
  given:
    - command: subscription.subscribe
      id: s
      payload:
        net_cents: 1000
        customer: { name: Example Ltd, country: DE, provider_id: cus_1, payment_method: pm_1, webhook_url: "https://customer.example/hooks" }
  effects:
    quote_tax: { succeeded: { tax_cents: 190 } }
    charge: { succeeded: { id: pi_1, status: processing } }
    get_payment: { succeeded: { id: pi_1, status: succeeded, metadata: { attempt: "1" } } }
    render_pdf: { succeeded: { file: invoice.pdf } }
    notify: { succeeded: {} }
  steps:
    - until: 2026-03-30T12:00:00Z
      then: { views: { invoices/s-2: { status: paid }, invoices/s-3: null } }
    - until: 2026-03-31T12:00:00Z
      then: { views: { invoices/s-3: { status: open } } }
    - { command: subscription.cancel, id: s, payload: { reason: asked } }
    - wait: 90d
      then: { views: { invoices/s-3: { status: paid }, invoices/s-4: null }, timers: [] }

- test: past months are billed at once, until the term ends
  command: subscription.subscribe
  id: s
  payload:
    net_cents: 1000
    starts_at: 2025-08-15T00:00:00Z
    term_months: 3
    customer: { name: Example Ltd, country: DE, provider_id: cus_1, payment_method: pm_1, webhook_url: "https://customer.example/hooks" }
  then: { state: { subscription/s: { months: 3, status: cancelled } } }

- test: a start more than a year ago is refused
  command: subscription.subscribe
  id: s
  payload:
    net_cents: 1000
    starts_at: 2024-12-31T00:00:00Z
    customer: { name: Example Ltd, country: DE, provider_id: cus_1, payment_method: pm_1, webhook_url: "https://customer.example/hooks" }
  then: { refusal: { code: too_early } }

- test: an id that could not name a file is refused
  command: subscription.subscribe
  id: ../s
  payload:
    net_cents: 1000
    customer: { name: Example Ltd, country: DE, provider_id: cus_1, payment_method: pm_1, webhook_url: "https://customer.example/hooks" }
  then: { refusal: { code: invalid_id } }

- test: a cancelled subscription cannot be billed, cancelled or started again
  given:
    - command: subscription.subscribe
      id: s
      payload:
        net_cents: 1000
        customer: { name: Example Ltd, country: DE, provider_id: cus_1, payment_method: pm_1, webhook_url: "https://customer.example/hooks" }
    - { command: subscription.cancel, id: s, payload: { reason: asked } }
  steps:
    - { command: subscription.bill, id: s, then: { refusal: { code: not_active } } }
    - { command: subscription.cancel, id: s, payload: { reason: asked }, then: { refusal: { code: not_active } } }
    - command: subscription.subscribe
      id: s
      payload:
        net_cents: 2000
        customer: { name: Example Ltd, country: DE, provider_id: cus_1, payment_method: pm_1, webhook_url: "https://customer.example/hooks" }
      then: { refusal: { code: exists } }
