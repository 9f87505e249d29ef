aggregate: hotel
initial_state: { cents: 0, guests: 0 }
schemas:
  commands:
    set_price: { type: object, required: [cents], properties: { cents: { type: integer } } }
commands:
  set_price: { events: [{ type: price_set, payload: { cents: = command.payload.cents } }] }
  reserve:
    events: [{ type: reserved }]
    reply: { number: = state.guests + 1 }
  release: { events: [{ type: released }] }
events:
  price_set: { set: { cents: = event.payload.cents } }
  reserved: { set: { guests: = state.guests + 1 } }
  released: {}
