saga: registration
correlate: { user.requested: event.aggregate_id }
starts_on: [user.requested]
on_event:
  user.requested:
    state: { user: = event.aggregate_id }
    work:
      - name: claim
        command: { aggregate: address, id: = event.payload.email.sha256(), name: claim, payload: { user: = event.aggregate_id } }
  claim.accepted:
    work: [{ name: activate, command: { aggregate: user, id: = state.user, name: activate } }]
    complete: true
  claim.refused:
    work: [{ name: reject, command: { aggregate: user, id: = state.user, name: reject } }]
    complete: true
