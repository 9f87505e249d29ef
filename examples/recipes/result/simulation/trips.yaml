simulation: trips
given: [{ command: hotel.set_price, id: ritz, payload: { cents: 8000 } }]
clients:
  - command: trip.book
    times: 3
    choose: { hotel: [ritz, unknown], guest: ["key:anna", "key:ben"] }
    caller: = guest
    payload: { hotel: = hotel }
    then: [{ command: trip.cancel, caller: "key:anna", within: 10s, chance: 0.5 }]
always:
  only the owner cancels: trip.status != 'cancelled' || trip.owner == 'key:anna'
eventually:
  every guest gets a result: sagas.journey.all(journey, journey.result != null)
