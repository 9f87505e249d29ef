saga: removal
correlate: { document: event.aggregate_id }
starts_on: [document.erased]
on_event:
  document.erased:
    state: { id: = event.aggregate_id }
    timers: [{ name: uploads_ended, after: 1h }] # An old link could still upload.
  uploads_ended.fired:
    work: { name: remove, effect: delete_file, payload: = state }
  remove.succeeded: { complete: true }
  remove.failed: { compensate: true } # The erasure stays not clean.
