# A permit is announced by a call. A payment counts only after its result, and the stream does not show that end.
saga: permit

correlate:
  member.month_billed: event.aggregate_id
  member.dues_paid: event.aggregate_id
starts_on: [member.month_billed]

on_event:
  member.month_billed:
    - when: state == null
      state:
        member: = event.aggregate_id
        month: = event.payload.month
        billed_at: = timestamp(event.timestamp)
        announced: false
      work: [{ name: announce, effect: { name: notify, payload: = event.payload.contact } }]
  announce.succeeded:
    set: { announced: true }
    timers: [{ name: deadline, at: "= timestamp(state.billed_at) + duration('4s')" }]
  announce.failed: { complete: true }

  # A lost result has no time. So a recovery cannot tell whether it came before a payment of the same moment.
  member.dues_paid:
    - when: state.announced && timestamp(event.timestamp) > timestamp(state.billed_at) + duration('1s')
      complete: true
  deadline.fired:
    work:
      - { name: revoked, command: { aggregate: member, id: = state.member, name: note, payload: { what: revoked, month: = state.month } } }
  revoked.accepted: { complete: true }
