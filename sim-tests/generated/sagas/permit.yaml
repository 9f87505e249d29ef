# A permit is announced by a call. A payment counts only after its result, and the stream does not show that end.
saga: permit

correlate:
  item.opened: event.aggregate_id
  item.touched: event.aggregate_id
starts_on: [item.opened]

on_event:
  item.opened:
    - when: state == null && event.version > 0
      state: { id: = event.aggregate_id, path: = event.payload.path, opened_at: = timestamp(event.timestamp), announced: false }
      work: [{ name: announce, effect: { name: call, payload: { by: = event.payload.path + '/permit/announce', fails: false } } }]
    - { when: state == null, complete: true }
  announce.succeeded:
    set: { announced: true }
    timers: [{ name: expiry, at: "= timestamp(state.opened_at) + duration('4s')" }]
  announce.failed: { complete: true }

  # A lost result has no time. So a recovery cannot tell whether it came before a payment of the same moment.
  item.touched:
    - when: state.announced && timestamp(event.timestamp) > timestamp(state.opened_at) + duration('1s')
      complete: true
  expiry.fired:
    work:
      - { name: revoked, command: { aggregate: tally, id: = state.id, name: note, payload: { by: = state.path + '/permit/revoked' } } }
  revoked.accepted: { complete: true }
