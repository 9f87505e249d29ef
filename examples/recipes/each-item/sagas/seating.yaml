saga: seating
correlate: { party.requested: event.aggregate_id }
starts_on: [party.requested]
on_event:
  party.requested:
    state: { party: = event.aggregate_id }
    work:
      - for: { seat: = event.payload.seats }
        name: take
        command: { aggregate: seat, id: = seat, name: take, payload: { party: = event.aggregate_id } }
  take.accepted:
    - when: event.remaining == 0
      work: [{ name: confirm, command: { aggregate: party, id: = state.party, name: confirm } }]
  take.refused: { compensate: true }
  confirm.accepted: { complete: true }
  confirm.refused: { compensate: true }
compensation:
  take:
    work: [{ name: free, command: { aggregate: seat, id: = event.item, name: free } }]
