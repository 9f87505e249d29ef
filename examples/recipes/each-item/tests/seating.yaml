- test: a party gets all its seats
  command: party.book
  id: p-1
  payload: { seats: [a1, a2] }
  then:
    state: { party/p-1: { status: confirmed }, seat/a1: { party: p-1 }, seat/a2: { party: p-1 } }

- test: if one seat is taken, the others are freed
  given: [{ command: party.book, id: p-1, payload: { seats: [a2] } }]
  command: party.book
  id: p-2
  payload: { seats: [a1, a2, a3] }
  then:
    state: { seat/a1: { party: null }, seat/a2: { party: p-1 }, seat/a3: { party: null } }
    sagas: { seating/p-2: { status: compensated } }
