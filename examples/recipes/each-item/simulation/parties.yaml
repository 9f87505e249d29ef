simulation: parties
clients:
  - command: party.book
    times: 4
    choose: { seats: [[a1], [a1, a2], [a2, a3], [a3, a4, a1]] }
    payload: { seats: = seats }
eventually:
  a party has all its seats or none: >-
    aggregates.seat.filter(s, s.party == party.id).size() == (party.status == 'confirmed' ? party.seats.size() : 0)
