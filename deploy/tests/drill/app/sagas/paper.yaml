saga: paper
starts_on: [parent.started]
on_event:
  parent.started: { work: [{ name: job, effect: { name: render, payload: { order: = event.payload.order } } }] }
  job.succeeded: { complete: true, result: { pdf: = event.payload.pdf } }
  job.failed: { compensate: true }
