# It gets only amounts, so it is never erased.
aggregate: day
initial_state: { cents: 0 }

commands:
  book: { events: [{ type: booked, payload: { cents: = command.payload.cents } }] }

events:
  booked: { set: { cents: = state.cents + event.payload.cents } }

schemas:
  commands:
    book: { type: object, required: [cents], properties: { cents: { type: integer } } }
