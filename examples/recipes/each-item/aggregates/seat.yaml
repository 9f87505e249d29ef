aggregate: seat
initial_state: { party: null }
commands:
  take:
    payload: { party: string }
    cases:
      - when: state.party != null
        refusal: { code: taken, message: the seat is taken }
      - events: [{ type: taken, payload: { party: = command.payload.party } }]
  free: { events: [{ type: freed }] }
events:
  taken: { set: { party: = event.payload.party } }
  freed: { set: { party: null } }
