# A trial period. The stream shows neither of its ends: a timer behind a signal, and a call behind two timers.
saga: trial

correlate:
  item.opened: event.aggregate_id
  item.touched: event.payload.id
starts_on: [item.opened]

on_event:
  item.opened:
    - when: state == null
      state: { id: = event.aggregate_id, path: = event.payload.path }
      work:
        - { name: begun, command: { aggregate: tally, id: = event.aggregate_id, name: note, payload: { by: = event.payload.path + '/trial/begun' } } }
      timers:
        - { name: nudge, after: 300ms }
        - { name: expiry, after: 2s }
  nudge.fired: { set: { nudged: true } }
  item.touched:
    - when: event.payload.path == state.path
      work:
        - { name: thanked, command: { aggregate: tally, id: = state.id, name: note, payload: { by: = state.path + '/trial/thanked' } } }
  signal.go: { cancel: [expiry], timers: [{ name: closing, after: 200ms }] }
  closing.fired: { complete: true }

  expiry.fired:
    work:
      - { name: lapsed, command: { aggregate: tally, id: = state.id, name: note, payload: { by: = state.path + '/trial/lapsed' } } }
  lapsed.accepted: { timers: [{ name: notice, after: 1s }] }
  notice.fired:
    work: [{ name: farewell, effect: { name: call, payload: { by: = state.path + '/trial/farewell', fails: false } } }]
  farewell.succeeded: { complete: true }
  farewell.failed: { complete: true }
