saga: indexing
runs: many
correlate: { page: event.aggregate_id }
starts_on: [page.went_stale]
on_event:
  page.went_stale:
    state: { page: = event.aggregate_id, waits: true, latest: = event.timestamp + duration('5m') }
    timers: [{ name: quiet, after: 30s }]
  page.edited:
    - when: state.waits
      timers: [{ name: quiet, at: "= [event.timestamp + duration('30s'), state.latest].min()" }]
    - set: { waits: false } # Takes the edit. Otherwise it would wait for the next run, and only 128 may.
  quiet.fired:
    set: { waits: false }
    work: { command: page.collect, id: = state.page }
  collect.accepted:
    work: { name: send, effect: index_page, payload: { page: = state.page, text: = event.payload.reply.text } }
  collect.refused, send.succeeded: { complete: true }
  send.failed: { compensate: true }
