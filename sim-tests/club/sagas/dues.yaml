# A renewal: each month is a run of its own. It is paid or waived in time, or it expires. Each end is a command.
saga: dues
runs: many

correlate:
  member.month_billed: event.aggregate_id
  # A payment that names no member is a dead letter, until an operator corrects it.
  member.dues_paid: event.payload.member
starts_on: [member.month_billed]

on_event:
  member.month_billed:
    state: { member: = event.aggregate_id, month: = event.payload.month, contact: = event.payload.contact, open: true }
    work:
      - { name: opened, command: { aggregate: member, id: = event.aggregate_id, name: note, payload: { what: opened, month: = event.payload.month } } }
    timers:
      - { name: reminder, after: 1s }
      # After an outage, a deadline with `at` is in the past, and one with `after` is not.
      - { if: event.payload.month % 2 == 0, name: deadline, at: "= timestamp(event.timestamp) + duration('3s')" }
      - { if: event.payload.month % 2 == 1, name: deadline, after: 3s }
  reminder.fired:
    work: [{ name: remind, effect: { name: notify, payload: = state.contact } }]

  member.dues_paid:
    - when: state.open && event.payload.month == state.month
      set: { open: false }
      cancel: [reminder, deadline]
      work:
        - { name: settled, command: { aggregate: member, id: = state.member, name: note, payload: { what: settled, month: = state.month } } }
  signal.waive:
    - when: state.open && event.payload.month == state.month
      set: { open: false }
      cancel: [reminder, deadline]
      work:
        - { name: waived, command: { aggregate: member, id: = state.member, name: note, payload: { what: waived, month: = state.month } } }
  deadline.fired:
    set: { open: false }
    cancel: [reminder]
    work:
      - { name: expired, command: { aggregate: member, id: = state.member, name: note, payload: { what: expired, month: = state.month } } }

  settled.accepted: { complete: true }
  waived.accepted: { complete: true }
  expired.accepted: { complete: true }
