# A renewal: each start is a run of its own. It is paid or waived in time, or it expires. Each end is a command.
saga: dues
runs: many

correlate:
  item.opened: event.aggregate_id
  item.touched: event.payload.id
starts_on: [item.opened]

on_event:
  item.opened:
    state: { id: = event.aggregate_id, path: = event.payload.path, version: = event.version, open: true }
    work:
      - name: opened
        command: { aggregate: tally, id: = event.aggregate_id, name: note, payload: { by: = event.payload.path + '/dues/opened', version: = event.version } }
    timers:
      - { name: reminder, after: 1s }
      # After an outage, a deadline with `at` is in the past, and one with `after` is not. An event without a version has no time.
      - { if: event.payload.luck % 2 == 0 && event.version > 0, name: expiry, at: "= timestamp(event.timestamp) + duration('2s')" }
      - { if: event.payload.luck % 2 == 1 || event.version == 0, name: expiry, after: 2s }
  reminder.fired:
    work: [{ name: remind, effect: { name: call, payload: { by: = state.path + '/dues/remind', fails: false } } }]

  item.touched:
    - when: state.open && event.payload.path == state.path
      set: { open: false }
      cancel: [reminder, expiry]
      work:
        - name: settled
          command: { aggregate: tally, id: = state.id, name: note, payload: { by: = state.path + '/dues/settled', version: = state.version } }
  signal.go:
    - when: state.open
      set: { open: false }
      cancel: [reminder, expiry]
      work:
        - name: waived
          command: { aggregate: tally, id: = state.id, name: note, payload: { by: = state.path + '/dues/waived', version: = state.version } }
  expiry.fired:
    set: { open: false }
    cancel: [reminder]
    work:
      - name: expired
        command: { aggregate: tally, id: = state.id, name: note, payload: { by: = state.path + '/dues/expired', version: = state.version } }

  settled.accepted: { complete: true }
  waived.accepted: { complete: true }
  expired.accepted: { complete: true }
