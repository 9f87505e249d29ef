# It gets only amounts, so it is never erased.
aggregate: day
initial_state: { cents: 0 }

commands:
  book:
    payload: { cents: integer }
    events: [{ type: booked, payload: { cents: = command.payload.cents } }]

events:
  booked: { set: { cents: = state.cents + event.payload.cents } }
