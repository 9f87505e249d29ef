simulation: money
given:
  - { command: user.register, id: ann, payload: { name: Ann, email: ann@example.com, country: NL } }
  - { command: user.register, id: bob, payload: { name: Bob, email: bob@example.com, country: DE } }
clients:
  - command: contract.offer
    times: 3
    choose: { cents: { min: 100, max: 99999 } }
    payload: { client: ann, freelancer: bob, title: Logo, milestones: [{ title: Draft, cents: = cents }] }
    then:
      - command: contract.accept
        caller: "key:bob"
        after: 1h
        then:
          - command: milestone.fund
            id: = id + '-1'
            caller: "key:ann"
            after: 1h
            payload: { card: ok }
            then:
              - command: milestone.deliver
                caller: "key:bob"
                after: 3h
                then:
                  - { command: milestone.approve, caller: "key:ann", chance: 0.4, within: 12d }
                  - command: milestone.dispute
                    caller: "key:ann"
                    chance: 0.4
                    within: 12d
                    payload: { reason: late }
                    then: [{ command: milestone.resolve, choose: { part: [0, 1, 2] }, payload: { refund_cents: = cents * part / 2 } }]
  - { command: wallet.begin_payout, id: bob, times: 3, chance: 0.5, after: 12d, within: 2s }
services:
  moderate: { latency: 20m, response: { succeeded: { allowed: true } } }
  charge:
    response: { succeeded: { id: "= 'pay_' + string(n)" } }
    callback:
      webhook: payments
      body: { id: "= 'evt_' + string(n)", type: payment.succeeded, data: { id: = response.id, metadata: = request.metadata } }
  get_payment: { response: { succeeded: { status: succeeded } } }
allow: { waiting: [escrow], not_undone: [moderate] } # escrow waits for a delivery, or for the arbiter
define:
  balance(postings, account): postings.filter(p, p.account == account).map(p, p.cents).sum()
values:
  charged: effects.charge.map(c, c.request.amount).sum()
  refunded: effects.refund.map(c, c.request.amount).sum()
  transferred: effects.transfer.map(c, c.request.amount).sum()
  owed: aggregates.wallet.map(w, w.due_cents).sum()
always:
  the ledger balances: views.postings.map(p, p.cents).sum() == 0
eventually:
  the bank account is what the provider has: balance(views.postings, 'bank') == charged - refunded - transferred
  the wallet has what the ledger owes: balance(views.postings, 'payable:bob') == -owed
  every payout ends: wallet.paying_cents == 0
  every freelancer is paid, unless a transfer has failed: owed == 0 || events.wallet.exists(e, e.name == 'payout_failed')
mistakes:
  forget-failed-payout: { file: aggregates/wallet.yaml, replace: state.due_cents + state.paying_cents, with: state.due_cents }
