aggregate: order
initial_state: {}
commands:
  place: { events: [{ type: placed, payload: { customer: = command.payload.customer, edition: "${var:edition}" } }] }
  record_payment: { events: [{ type: paid, payload: = command.payload }] }
  ship: { events: [{ type: shipped, payload: = command.payload }] }
  cancel: { events: [{ type: cancelled, payload: = command.payload }] }
events: { placed: {}, paid: {}, shipped: {}, cancelled: {} }
