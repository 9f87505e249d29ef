simulation: claims
tenants: [acme]
clients:
  - command: claimant.register
    times: 2
    choose: { urgent: [true, false] }
    payload: { name: "= 'Person ' + id", iban: "= 'DE02' + id" }
    then:
      - { command: claimant.forget, chance: 0.2, within: 2m }
      - command: claim.open
        payload: { claimant: = id, name: "= 'Person ' + id", description: "= 'hail at ' + id", urgent: = urgent }
        then:
          - { command: claim.add_documents, times: 2, within: 40s, payload: { documents: ["= 'd' + string(n)", "= 'e' + string(n)"] } }
          - { command: claim.withdraw, chance: 0.3, within: 1m }
          - { command: claim.close, after: 30d }
          - command: account.set_reserve
            payload: { amount: "9000.00" }
            then:
              - command: account.propose
                times: 2
                caller: staff:anna
                choose: { amount: ["100.10", "6000.00"], payment: [a, b] }
                payload: { payment: = payment, claimant: = id, amount: = amount, approver: "staff:ben" }
                then:
                  - { command: account.approve, caller: "staff:ben", within: 4d, chance: 0.7, payload: { payment: = payment } }
                  - { command: account.reject, caller: "staff:ben", after: 3d, within: 2d, payload: { payment: = payment } }
services:
  llm:
    response:
      - when: payload.kind == 'extract'
        succeeded: { file: f }
      - when: payload.round < 2
        succeeded: { file: f, tool: policy }
      - succeeded: { file: f, estimate: "1200.50" }
  delete_files: { never: [refused] }
always:
  payments stay within the reserve: account.committed <= account.reserve
eventually:
  the bank has paid what the books say: >-
    effects.transfer.map(t, decimal(t.request.amount)).sum() == views.payments.filter(p, p.status == 'paid').map(p, p.amount).sum()
allow: { not_undone: [llm] }
