# Requests a job, and records its outcome in the view `outcomes`.
saga: printing
correlate: { note.print_requested: event.aggregate_id }
starts_on: [note.print_requested]
on_event:
  note.print_requested:
    state: { note: = event.aggregate_id }
    work:
      - { if: event.payload.effect == 'render', name: render, effect: { name: render, payload: { note: = event.aggregate_id } } }
      - { if: event.payload.effect == 'watch', name: watch, effect: { name: watch } }
  render.succeeded:
    work:
      - name: record
        command: { aggregate: note, id: = state.note, name: record, payload: { trigger: = event.type, payload: = event.payload } }
  render.failed:
    work:
      - name: record
        command: { aggregate: note, id: = state.note, name: record, payload: { trigger: = event.type, payload: = event.payload } }
  watch.succeeded:
    work:
      - name: record
        command: { aggregate: note, id: = state.note, name: record, payload: { trigger: = event.type, payload: = event.payload } }
  signal.remark:
    work:
      - name: record
        command: { aggregate: note, id: = state.note, name: record, payload: { trigger: = event.type, payload: = event.payload } }
  watch.failed: { compensate: true }
  signal.abandon: { compensate: true }
  record.accepted: { complete: true }
  record.refused: { complete: true }
schemas:
  signals:
    remark: { type: object, required: [by], properties: { by: { type: string } } }
