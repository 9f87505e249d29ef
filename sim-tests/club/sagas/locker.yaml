# A locker is lent, and is taken back unless a payment comes in time. Its deadline compensates.
saga: locker

correlate:
  member.month_billed: event.aggregate_id
  member.dues_paid: event.aggregate_id
starts_on: [member.month_billed]

on_event:
  member.month_billed:
    - when: state == null
      state: { member: = event.aggregate_id, month: = event.payload.month, contact: = event.payload.contact, paid: false }
      work:
        - { name: lent, command: { aggregate: member, id: = event.aggregate_id, name: note, payload: { what: lent, month: = event.payload.month } } }
      timers: [{ name: deadline, after: 2s }]
  # In a recovery, a payment waits for the decision about a call. So only some members get one.
  lent.accepted:
    work: [{ if: state.member != 'p.0', name: welcome, effect: { name: notify, payload: = state.contact } }]
  member.dues_paid:
    - when: "!state.paid"
      set: { paid: true }
      cancel: [deadline]
      work:
        - { name: kept, command: { aggregate: member, id: = state.member, name: note, payload: { what: kept, month: = state.month } } }
  kept.accepted: { complete: true }
  deadline.fired: { compensate: true }

compensation:
  lent:
    work:
      - { name: taken_back, command: { aggregate: member, id: = state.member, name: note, payload: { what: taken_back, month: = state.month } } }
