# A trial period. The stream shows neither of its ends: a timer behind a signal, and a call behind two timers.
# It starts with the first month, and ignores the later ones.
saga: trial

correlate:
  member.month_billed: event.aggregate_id
  member.dues_paid: event.payload.member
starts_on: [member.month_billed]

on_event:
  member.month_billed:
    - when: state == null
      state: { member: = event.aggregate_id, month: = event.payload.month, contact: = event.payload.contact }
      work: [{ name: grade, command: { aggregate: member, id: = event.aggregate_id, name: grade, payload: { contact: = event.payload.contact } } }]
      timers:
        - { name: nudge, after: 300ms }
        - { name: deadline, after: 3s }
  nudge.fired: { set: { nudged: true } }
  member.dues_paid:
    - when: event.payload.month == state.month
      work:
        - { name: thanked, command: { aggregate: member, id: = state.member, name: note, payload: { what: thanked, month: = state.month } } }
  signal.approve: { cancel: [deadline], timers: [{ name: closing, after: 200ms }] }
  closing.fired: { complete: true }

  deadline.fired:
    work:
      - { name: lapsed, command: { aggregate: member, id: = state.member, name: note, payload: { what: lapsed, month: = state.month } } }
  lapsed.accepted: { timers: [{ name: notice, after: 1s }] }
  notice.fired:
    work: [{ name: farewell, effect: { name: notify_once, payload: = state.contact } }]
  farewell.succeeded: { complete: true }
  farewell.failed: { complete: true }
