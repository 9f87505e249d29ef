# A locker is lent, and is taken back unless a payment comes in time. Its deadline compensates.
saga: locker

correlate:
  item.opened: event.aggregate_id
  item.touched: event.aggregate_id
starts_on: [item.opened]

on_event:
  item.opened:
    - when: state == null
      state: { id: = event.aggregate_id, path: = event.payload.path, luck: = event.payload.luck, paid: false }
      work:
        - { name: lent, command: { aggregate: tally, id: = event.aggregate_id, name: note, payload: { by: = event.payload.path + '/locker/lent' } } }
      timers: [{ name: expiry, after: 1500ms }]
  # In a recovery, a payment waits for the decision about a call. So only some instances make one.
  lent.accepted:
    work: [{ if: state.luck > 1, name: welcome, effect: { name: call, payload: { by: = state.path + '/locker/welcome', fails: false } } }]
  item.touched:
    - when: "!state.paid"
      set: { paid: true }
      cancel: [expiry]
      work:
        - { name: kept, command: { aggregate: tally, id: = state.id, name: note, payload: { by: = state.path + '/locker/kept' } } }
  kept.accepted: { complete: true }
  expiry.fired: { compensate: true }

compensation:
  lent:
    work:
      - { name: taken_back, command: { aggregate: tally, id: = state.id, name: note, payload: { by: = state.path + '/locker/taken_back' } } }
