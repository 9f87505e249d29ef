# The personal part of a claim. Its money is in the aggregate `account`, which outlives an erasure.
aggregate: claim
initial_state: { status: new, urgent: false, pending: [], read: 0, unreadable: [], assessments: 0 }
personal: [name, description]

refusals:
  not_open:
    when: state.status != 'open'
    refusal: { code: not_open, message: "= 'the claim is ' + state.status" }

commands:
  open:
    payload: { claimant: string, name: string, description: string, urgent: boolean }
    cases:
      - when: state.status != 'new'
        refusal: { code: exists, message: the claim exists }
      - events: [{ type: opened, payload: = command.payload }]
  add_documents:
    payload:
      documents: { type: array, minItems: 1, maxItems: 500, uniqueItems: true, items: { type: string } }
    refuse_if: [not_open]
    cases:
      - when: sets.intersects(command.payload.documents, state.pending)
        refusal: { code: being_read, message: one of these documents is being read }
      - events: [{ type: documents_added, payload: { documents: = command.payload.documents } }]
  record_document:
    payload: { document: string, ok: boolean }
    refuse_if: [not_open]
    events:
      - type: document_read
        payload: { document: = command.payload.document, ok: = command.payload.ok, left: = size(state.pending) - 1 }
  assess:
    refuse_if: [not_open]
    cases:
      - when: size(state.pending) > 0
        refusal: { code: being_read, message: documents are being read }
      - events:
          - type: assessment_requested
            payload: { number: = state.assessments + 1, urgent: = state.urgent, unreadable: = state.unreadable }
  note_round:
    payload: { round: integer }
    refuse_if: [not_open]
    events: [{ type: round_begun, payload: = command.payload }]
  record_assessment:
    payload: { estimate: schemas/money.yaml }
    refuse_if: [not_open]
    events: [{ type: assessed, payload: = command.payload }]
  give_up:
    payload: { reason: string }
    refuse_if: [not_open]
    events: [{ type: assessment_failed, payload: = command.payload }]
  assign:
    payload: { adjuster: string }
    refuse_if: [not_open]
    events: [{ type: assigned, payload: = command.payload }]
  withdraw:
    refuse_if: [not_open]
    events: [{ type: withdrawn }]
  close:
    refuse_if: [not_open]
    events: [{ type: closed }]
  forget:
    - when: state.status != 'new'
      erase: true

events:
  opened: { set: { status: open, urgent: = event.payload.urgent } }
  documents_added:
    set:
      pending: = state.pending + event.payload.documents
      unreadable: = state.unreadable.filter(d, !(d in event.payload.documents))
  document_read:
    set:
      pending: = state.pending.filter(d, d != event.payload.document)
      read: "= state.read + (event.payload.ok ? 1 : 0)"
      unreadable: "= state.unreadable + (event.payload.ok ? [] : [event.payload.document])"
  assessment_requested: { set: { assessments: = event.payload.number } }
  round_begun: {}
  assessed: {}
  assessment_failed: {}
  assigned: {}
  withdrawn: { set: { status: withdrawn } }
  closed: { set: { status: closed } }
