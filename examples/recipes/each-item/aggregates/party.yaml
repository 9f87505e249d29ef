aggregate: party
initial_state: { status: new }
commands:
  book:
    payload:
      seats: { type: array, items: { type: string, minLength: 1 }, minItems: 1, maxItems: 20, uniqueItems: true }
    cases:
      - when: state.status == 'new'
        events: [{ type: requested, payload: { seats: = command.payload.seats } }]
  confirm: { events: [{ type: confirmed }] }
events:
  requested: { set: { status: requested, seats: = event.payload.seats } }
  confirmed: { set: { status: confirmed } }
