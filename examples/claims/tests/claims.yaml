- test: documents in quick succession cause one assessment, and an unreadable one does not stop it
  tenant: acme
  given:
    - { command: claim.open, id: c-1, payload: { claimant: p-1, name: Ann Lee, description: hail on the roof, urgent: false } }
  effects:
    llm: [{ succeeded: { file: a } }, { failed: { error: unreadable } }, { succeeded: { file: b, tool: policy } }, { succeeded: { file: c, estimate: "1200.50" } }]
    tool: { succeeded: { text: covered } }
  steps:
    - { command: claim.add_documents, id: c-1, payload: { documents: [d-1] } }
    - wait: 20s
    - { command: claim.add_documents, id: c-1, payload: { documents: [d-2] } }
    - wait: 20s
      then: { views: { inbox/c-1: { status: reading, read: 1, unreadable: 1 } } }
    - wait: 20s
      then: { views: { inbox/c-1: { status: assessed, assessments: 1, estimate: "1200.50" } } }

- test: the jobs of an urgent claim are urgent
  tenant: acme
  given:
    - { command: claim.open, id: c-1, payload: { claimant: p-1, name: Bob Roe, description: fire, urgent: true } }
  effects:
    llm: [{ succeeded: { file: a } }, { succeeded: { file: b, estimate: "1200.50" } }]
  steps:
    - { command: claim.add_documents, id: c-1, payload: { documents: [d-1] }, then: { requests: [{ body: { kind: extract, urgent: true } }] } }
    - { wait: 1m, then: { requests: [{ body: { kind: think, urgent: true } }] } }

- test: the agent goes on if the answer of a tool is not text
  tenant: acme
  given:
    - { command: claim.open, id: c-1, payload: { claimant: p-1, name: Ann Lee, description: hail, urgent: false } }
  effects:
    llm: [{ succeeded: { file: a, tool: photos } }]
    tool: { status: 200, body_lost: true }
  steps:
    - { command: claim.assess, id: c-1 }
    - { wait: 1s, then: { sagas: { assessment/c-1: { state: { round: 2, observation: "the answer is too large, or not text" } } } } }

- test: the agent gives up after 30 rounds
  tenant: acme
  given:
    - { command: claim.open, id: c-1, payload: { claimant: p-1, name: Ann Lee, description: hail, urgent: false } }
  effects:
    llm: { succeeded: { file: b, tool: policy } }
    tool: { succeeded: { text: covered } }
  steps:
    - { command: claim.assess, id: c-1 }
    - wait: 1m
      then: { views: { inbox/c-1: { status: failed, round: 30 } } }

- test: the erasure of a claimant erases the claim and its files, and the money stays
  tenant: acme
  given:
    - { command: claimant.register, id: p-1, payload: { name: Ann Lee, iban: DE02 } }
    - { command: claim.open, id: c-1, payload: { claimant: p-1, name: Ann Lee, description: hail, urgent: false } }
    - { command: account.set_reserve, id: c-1, payload: { amount: "100.00" } }
  effects: { delete_files: { succeeded: {} } }
  command: claimant.forget
  id: p-1
  then:
    requests: [{ effect: delete_files }]
    views: { inbox/c-1: { name: null, description: null, reserve: "100.00" } }

- test: a document that is unreadable at the second attempt does not stop the claim
  tenant: acme
  given:
    - { command: claim.open, id: c-1, payload: { claimant: p-1, name: Ann Lee, description: hail, urgent: false } }
  effects:
    llm: [{ status: 500 }, { failed: { error: unreadable } }]
  steps:
    - { command: claim.add_documents, id: c-1, payload: { documents: [d-1] } }
    - { wait: 10s, then: { views: { inbox/c-1: { unreadable: 1 } } } }

- test: a withdrawal cancels the open jobs
  tenant: acme
  given:
    - { command: claim.open, id: c-1, payload: { claimant: p-1, name: Ann Lee, description: hail, urgent: false } }
    - { command: claim.add_documents, id: c-1, payload: { documents: [d-1, d-2, d-3] } }
  steps:
    - { command: claim.withdraw, id: c-1 }
    - respond: { llm: { failed: { error: cancelled } } }
    - { wait: 10s, then: { sagas: { intake/c-1: { status: compensated } } } }

- test: an insurer has three jobs at once
  tenant: acme
  given:
    - { command: claim.open, id: c-1, payload: { claimant: p-1, name: Ann Lee, description: hail, urgent: false } }
  steps:
    - command: claim.add_documents
      id: c-1
      payload: { documents: [d-1, d-2, d-3, d-4, d-5] }
      then: { requests: [{ attempts: 1 }, { attempts: 1 }, { attempts: 1 }] }
    - respond: { llm: [{ succeeded: { file: a } }] }
      then: { requests: [{ body: { kind: extract } }] }
