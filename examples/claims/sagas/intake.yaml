# Reads the documents of a claim, and asks for one assessment when they have stopped coming.
saga: intake
correlate: { claim: event.aggregate_id }
starts_on: [claim.opened]
on_event:
  claim.opened:
    state: { claim: = event.aggregate_id, urgent: = event.payload.urgent }
  claim.documents_added:
    cancel: [quiet]
    work:
      for: { document: = event.payload.documents }
      name: extract
      effect: llm
      payload: { kind: extract, claim: = state.claim, urgent: = state.urgent, document: = document }
  extract.succeeded:
    work: { name: record, command: claim.record_document, id: = state.claim, payload: { document: = event.item, ok: true } }
  extract.failed:
    work: { name: record, command: claim.record_document, id: = state.claim, payload: { document: = event.item, ok: false } }
  record.refused: {}
  claim.document_read:
    - when: event.payload.left == 0
      timers: [{ name: quiet, after: "${var:quiet}" }]
  quiet.fired:
    work: { command: claim.assess, id: = state.claim }
  assess.refused: {}
  claim.withdrawn, claim.closed, claim.erased: { compensate: true }
