aggregate: hotel
initial_state: { cents: 0, guests: 0 }
commands:
  set_price:
    payload: { cents: integer }
    events: [{ type: price_set, payload: { cents: = command.payload.cents } }]
  reserve:
    events: [{ type: reserved }]
    reply: { number: = state.guests + 1 }
  release: { events: [{ type: released }] }
events:
  price_set: { set: { cents: = event.payload.cents } }
  reserved: { set: { guests: = state.guests + 1 } }
  released: {}
