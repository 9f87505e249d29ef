# A customer's monthly subscription. Each `billed` event becomes an invoice.
aggregate: subscription
initial_state: { status: new, months: 0 }

schemas:
  commands:
    subscribe:
      type: object
      required: [customer, net_cents]
      additionalProperties: false
      properties:
        customer: { $ref: schemas/customer.json }
        net_cents: { type: integer, minimum: 50, maximum: 10000000 }
        starts_at: { type: string, format: date-time, description: The default is now. Past months are billed at once. }
        term_months: { type: integer, minimum: 1, description: "Without it, the subscription renews until it is cancelled." }
    cancel:
      type: object
      required: [reason]
      properties: { reason: { type: string } }

commands:
  subscribe:
    steps:
      starts_at: command.payload.?starts_at.orValue(command.timestamp)
    cases:
      - when: state.status != 'new'
        refusal: { code: exists, message: the subscription exists already }
      - when: "!command.id.matches('^[A-Za-z0-9_-]{1,40}$')"
        refusal: { code: invalid_id, message: "an id has at most 40 letters, digits, `_` and `-`" }
      - when: starts_at < command.timestamp.addMonths(-12)
        refusal: { code: too_early, message: the start is more than a year ago }
      - events:
          - type: subscribed
            payload:
              customer: = command.payload.customer
              net_cents: = command.payload.net_cents
              starts_at: = starts_at
              term_months: = command.payload.?term_months
  bill:
    steps:
      month: state.months + 1
    cases:
      - when: state.status != 'active'
        refusal: { code: not_active, message: the subscription is not active }
      - when: state.months == state.term_months
        events: [{ type: cancelled, payload: { reason: term_ended } }]
      - events:
          - type: billed
            payload:
              invoice: = command.id + '-' + string(month)
              customer: = state.customer
              net_cents: = state.net_cents
              # Always counted from the start: 31 January, 28 February, 31 March.
              renews_at: = state.starts_at.addMonths(month)
  cancel:
    - when: state.status != 'active'
      refusal: { code: not_active, message: the subscription is not active }
    - events: [{ type: cancelled, payload: { reason: = command.payload.reason } }]

events:
  subscribed:
    set:
      status: active
      customer: = event.payload.customer
      net_cents: = event.payload.net_cents
      starts_at: = event.payload.starts_at
      term_months: = event.payload.term_months
  billed: { set: { months: = state.months + 1 } }
  cancelled: { set: { status: cancelled } }
