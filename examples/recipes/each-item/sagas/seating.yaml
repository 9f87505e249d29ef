saga: seating
correlate: { party: event.aggregate_id }
starts_on: [party.requested]
on_event:
  party.requested:
    state: { party: = event.aggregate_id }
    work:
      for: { seat: = event.payload.seats }
      command: seat.take
      id: = seat
      payload: { party: = event.aggregate_id }
      undo: { command: seat.free, id: = event.item }
  take.accepted:
    - when: event.remaining == 0
      work: { command: party.confirm, id: = state.party }
  take.refused: { compensate: true }
  confirm.accepted: { complete: true }
  confirm.refused: { compensate: true }
