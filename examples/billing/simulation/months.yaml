# Customers subscribe for up to three months, and some cancel earlier. Some payments fail once, and some always.
simulation: months
tenants: [acme, globex]

define:
  bounces(charge): charge.payment_method == 'pm_bounces' || (charge.payment_method == 'pm_bounces_once' && charge.attempt == 1)
  # A form has only strings, so the provider returns the attempt as one.
  payment(id, charge, status): "{'id': id, 'status': status, 'metadata': {'invoice': charge.invoice, 'attempt': string(charge.attempt)}}"
  ended(id, charge): "payment(id, charge, bounces(charge) ? 'requires_payment_method' : 'succeeded')"

clients:
  - command: subscription.subscribe
    times: 2
    choose: { method: [pm_works, pm_works, pm_bounces_once, pm_bounces, pm_declined], cents: { min: 500, max: 5000 }, term: { min: 1, max: 3 } }
    payload:
      net_cents: = cents
      term_months: = term
      customer: { name: Example Ltd, country: DE, provider_id: cus_1, payment_method: = method, webhook_url: "https://customer.example/hooks" }
    then: [{ command: subscription.cancel, payload: { reason: asked }, chance: 0.5, within: 70d }]

services:
  quote_tax:
    response: { succeeded: { tax_cents: = payload.net_cents * 19 / 100 } }
  charge:
    response:
      - when: payload.payment_method == 'pm_declined'
        status: 402
      - succeeded: = payment('pi_' + string(n), payload, 'processing')
    callback:
      webhook: stripe
      body:
        id: = 'evt_' + response.id
        type: "= bounces(payload) ? 'payment_intent.payment_failed' : 'payment_intent.succeeded'"
        data: { object: "= ended(response.id, payload)" }
  get_payment:
    response:
      succeeded: = effects.charge.filter(call, call.response.id == payload.id).map(call, ended(payload.id, call.payload))[0]
  render_pdf:
    response: { succeeded: { file: = payload.invoice + '.pdf' } }

# A notification can arrive although its retries are used up. Nothing can take it back.
allow: { not_undone: [notify] }

values:
  payments: effects.charge.filter(call, !bounces(call.payload))
always:
  an invoice is paid at most once: payments.filter(call, call.payload.invoice == invoice.id).size() <= 1
eventually:
  every invoice ends: invoice.status in ['paid', 'written_off']
  an invoice is paid if and only if the provider has the money: >-
    (invoice.status == 'paid') == payments.exists(call, call.payload.invoice == invoice.id)
  a payment is for the net amount and the tax: >-
    payments.all(call, call.payload.invoice != invoice.id || call.request.amount == invoice.details.net_cents + invoice.details.tax_cents)
  each month has one invoice: aggregates.invoice.filter(i, i.details.subscription == subscription.id).size() == subscription.months
  a customer is told only the truth, and once: >-
    effects.notify.filter(call, call.payload.data.invoice == invoice.id).map(call, call.payload.type) in [[], ['invoice.' + invoice.status]]
  a PDF exists before it is announced: >-
    effects.notify.all(call, call.payload.data.?pdf.orValue(null) == null || effects.render_pdf.exists(job, job.response.file == call.payload.data.pdf))
  the view agrees with the invoices: views.invoices.exists(row, row.id == invoice.id && row.status == invoice.status)

mistakes:
  trust-the-webhook:
    file: sagas/collection.yaml
    replace: "  patience.fired:"
    with: "  patience.fired: {}\n  signal.ask:"
  charge-instead-of-asking:
    file: sagas/collection.yaml
    replace: "{ name: ask, effect: { name: get_payment, payload: { id: = state.payment } } }"
    with: "{ name: ask, effect: { name: charge, payload: = payment_request(state) } }"
