# The erasure begins its next run, perhaps while the job of the last one is open.
saga: by_earlier_run
runs: many
starts_on: [item.opened, item.erased]
correlate: { item.opened: event.aggregate_id, item.erased: event.aggregate_id }
on_event:
  item.opened:
    work: [{ name: greet, effect: { name: job, payload: { by: "= event.payload.path + '/greet'", fails: false, email: = event.payload.email } } }]
    timers: [{ name: end, after: 50ms }]
  end.fired: { complete: true }
  item.erased: { complete: true }
