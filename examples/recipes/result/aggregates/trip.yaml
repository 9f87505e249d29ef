aggregate: trip
initial_state: { status: new }
commands:
  book:
    payload: { hotel: string }
    cases:
      - when: state.status == 'new'
        events: [{ type: booked, payload: { hotel: = command.payload.hotel } }]
  cancel:
    - when: state.status != 'booked' || command.caller != state.owner
      refusal: { code: not_yours, message: only the owner may cancel a booked trip }
    - events: [{ type: cancelled }]
events:
  booked: { set: { status: booked, owner: = event.caller } }
  cancelled: { set: { status: cancelled } }
