# Operators restart it from each of its steps. They never accept that `pay` is done twice.
saga: retake
starts_on: [item.opened]
correlate: { item.opened: event.aggregate_id }
on_event:
  item.opened:
    - when: state == null
      set: { id: = event.aggregate_id, by: "= event.payload.path + '/retake'", fails: = event.payload.luck % 2 == 0, email: = event.payload.email }
      work:
        - name: ask
          effect: { name: call, payload: { by: "= event.payload.path + (event.payload.luck % 3 == 0 ? '/retake/lost' : '/retake')", fails: false } }
      timers: [{ name: deadline, after: 3s }]
  deadline.fired: { set: { is_late: true } }

  ask.succeeded:
    work:
      - name: pay
        command:
          aggregate: tally
          id: = state.id
          name: note
          payload: { by: = state.by, retake: pay, is_body_missing: = !event.body_lost && event.payload == null }
  ask.failed: { complete: true }

  pay.accepted:
    work: [{ name: send, command: { aggregate: tally, id: = state.id, name: record, payload: { by: = state.by, retake: send, fails: = state.fails } } }]
  send.accepted: { complete: true }
  send.refused: { compensate: true }

compensation:
  pay:
    work: [{ name: refund, command: { aggregate: tally, id: = state.id, name: note, payload: { by: = state.by, retake: refund } } }]
