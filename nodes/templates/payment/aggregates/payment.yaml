# A payment: requested, authorised, then captured or released.
aggregate: payment
initial_state: { status: none }

schemas:
  commands:
    request:
      type: object
      required: [amount, card]
      properties:
        amount: { type: string, pattern: '^[0-9]{1,9}\.[0-9]{2}$' }
        card: { type: string }
    fail: { type: object, required: [reason], properties: { reason: { type: string } } }

commands:
  request:
    - when: state.status != 'none'
      refusal: { code: exists, message: "= 'the payment is ' + state.status" }
    - events:
        - type: requested
          payload: { amount: = command.payload.amount, card: = command.payload.card }

  # By the shop, when the goods are sent.
  capture:
    - when: state.status != 'authorised'
      refusal: { code: not_authorised, message: "= 'the payment is ' + state.status" }
    - events: [{ type: capture_requested }]

  # The other commands are for the saga.
  authorise:
    events: [{ type: authorised }]
  settle:
    events: [{ type: captured }]
  fail:
    events: [{ type: failed, payload: { reason: = command.payload.reason } }]
  release:
    - when: state.status != 'authorised'
      refusal: { code: not_authorised, message: "= 'the payment is ' + state.status" }
    - events: [{ type: released }]

events:
  requested: { set: { status: requested } }
  authorised: { set: { status: authorised } }
  capture_requested: { set: { status: capturing } }
  captured: { set: { status: captured } }
  failed: { set: { status: failed } }
  released: { set: { status: released } }
