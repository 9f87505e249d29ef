- test: the result has the price that was read, and the reply that the child got
  given:
    - { command: hotel.set_price, id: ritz, payload: { cents: 8000 } }
    - { command: trip.book, id: t-1, payload: { hotel: ritz } }
  wait: 5s
  then: { sagas: { journey/t-1: { status: completed, result: { number: 1, cents: 8000 } } } }

- test: only the owner may cancel, and the child releases the room
  given:
    - { command: hotel.set_price, id: ritz, payload: { cents: 8000 } }
    - { command: trip.book, id: t-1, caller: "key:anna", payload: { hotel: ritz } }
  steps:
    - { command: trip.cancel, id: t-1, caller: "key:ben", then: { refusal: { code: not_yours } } }
    - command: trip.cancel
      id: t-1
      caller: key:anna
      then:
        events: [{ event: trip.cancelled }, { event: hotel.released }]
        sagas: { journey/t-1: { status: compensated, result: { reason: cancelled } } }

- test: each tenant gets the new price
  tenant: globex
  schedule: new_year
  then: { state: { hotel/ritz: { cents: 9000 } } }
