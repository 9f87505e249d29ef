# One month of a subscription. A webhook and the saga can both report how a payment ended: the first report counts.
aggregate: invoice
initial_state: { status: new, attempt: 1 }

schemas:
  commands:
    issue:
      type: object
      required: [subscription, customer, net_cents, tax_cents]
      properties:
        subscription: { type: string }
        customer: { $ref: schemas/customer.json }
        net_cents: { type: integer }
        tax_cents: { type: integer }
    record_payment:
      type: object
      required: [payment]
      properties: { payment: { type: string } }
    record_failure:
      type: object
      required: [attempt]
      properties: { attempt: { type: integer } }

commands:
  issue:
    - when: state.status != 'new'
      refusal: { code: exists, message: the invoice exists already }
    - events: [{ type: issued, payload: = command.payload }]
  record_payment:
    - when: state.status != 'open'
      refusal: { code: not_open, message: "= 'the invoice is ' + state.status" }
    - events: [{ type: paid, payload: { payment: = command.payload.payment, details: = state.details } }]
  record_failure:
    - when: state.status != 'open' || command.payload.attempt != state.attempt
      refusal: { code: not_open, message: this attempt is not open }
    - when: state.attempt < payment_attempts_max
      events: [{ type: payment_failed, payload: { attempt: = state.attempt } }]
    - events: [{ type: written_off, payload: { details: = state.details } }]

events:
  issued: { set: { status: open, details: = event.payload } }
  paid: { set: { status: paid, payment: = event.payload.payment } }
  payment_failed: { set: { attempt: = event.payload.attempt + 1 } }
  written_off: { set: { status: written_off } }
