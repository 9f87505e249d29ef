projection: inbox
indexes:
  by_adjuster: [adjuster, -opened_at]
  by_claimant: [claimant]
  by_words: ["words(name, description)"]
view_id: event.aggregate_id
on:
  claim.opened:
    set:
      claimant: = event.payload.claimant
      name: = event.payload.name
      description: = event.payload.description
      urgent: = event.payload.urgent
      opened_at: = event.timestamp
      status: open
      documents: 0
      read: 0
      unreadable: 0
  claim.documents_added: { set: { status: reading, documents: = view.documents + size(event.payload.documents) } }
  claim.document_read:
    - when: event.payload.ok
      set: { read: = view.read + 1 }
    - set: { unreadable: = view.unreadable + 1 }
  claim.assessment_requested: { set: { status: assessing, round: 0, assessments: = event.payload.number } }
  claim.round_begun: { set: { round: = event.payload.round } }
  claim.assessed: { set: { status: assessed, estimate: = event.payload.estimate } }
  claim.assessment_failed: { set: { status: failed } }
  claim.assigned: { set: { adjuster: = event.payload.adjuster } }
  claim.withdrawn: { set: { status: withdrawn } }
  claim.closed: { set: { status: closed } }
  claim.erased: { set: { name: null, description: null, status: erased } }
  account.reserve_set: { set: { reserve: = event.payload.amount } }
  account.paid: { set: { paid: "= view.?paid.orValue('0.00') + event.payload.amount" } }
