aggregate: seat
initial_state: { party: null }
schemas:
  commands:
    take: { type: object, required: [party], properties: { party: { type: string } } }
commands:
  take:
    - when: state.party != null
      refusal: { code: taken, message: the seat is taken }
    - events: [{ type: taken, payload: { party: = command.payload.party } }]
  free: { events: [{ type: freed }] }
events:
  taken: { set: { party: = event.payload.party } }
  freed: { set: { party: null } }
