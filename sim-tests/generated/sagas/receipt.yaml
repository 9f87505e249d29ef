# Its last command shows that it has not started the child.
saga: receipt
starts_on: [item.opened]
correlate: { item.opened: event.aggregate_id }
on_event:
  item.opened:
    - when: state == null
      set: { id: = event.aggregate_id, by: "= event.payload.path + '/receipt'" }
      work: [{ name: send, effect: { name: call, payload: { by: "= event.payload.path + '/receipt'", fails: false } } }]
  send.succeeded:
    work: [{ name: note, command: { aggregate: tally, id: = state.id, name: record, payload: { by: = state.by, fails: false } } }]
  note.accepted: { complete: true }
  send.failed: { work: [{ name: escalate, saga: { name: spare } }] }
  escalate.succeeded: { complete: true }
  escalate.failed: { complete: true }
