aggregate: book
initial_state: { last: 0 }
commands:
  tick: { events: [{ type: ticked, payload: = command.payload }] }
  poke: { events: [{ type: poked, payload: = command.payload }] }
  next:
    events: [{ type: issued, payload: { order: = command.payload.order, number: = state.last + 1 } }]
    reply: { number: = state.last + 1 }
events:
  issued: { set: { last: = event.payload.number } }
  ticked: {}
  poked: {}
