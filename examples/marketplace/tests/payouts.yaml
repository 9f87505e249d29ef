- test: a payout is one transfer, and the money of a failed one stays in the wallet
  given:
    - { command: wallet.credit, id: bob, payload: { milestone: c-1, cents: 700 } }
    - { command: wallet.begin_payout, id: bob }
    - { command: wallet.credit, id: bob, payload: { milestone: c-2, cents: 500 } }
  steps:
    - { command: wallet.begin_payout, id: bob, then: { refusal: { code: paying } } }
    - respond: { transfer: [{ failed: {} }, { succeeded: {} }] }
    - command: wallet.begin_payout
      id: bob
      then:
        requests: [{ effect: transfer, body: { destination: bob, amount: 1200 } }]
        views: { wallets/bob: { cents: 0 } }
    - { command: wallet.begin_payout, id: bob, then: { refusal: { code: nothing_due } } }
