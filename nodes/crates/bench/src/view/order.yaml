aggregate: order
initial_state: {}
commands:
  place: { events: [{ type: order_placed, payload: = command.payload }] }
events: { order_placed: {}, order_confirmed: {}, order_invoiced: {}, order_shipped: {}, order_cancelled: {} }
