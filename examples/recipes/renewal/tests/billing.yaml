- test: each month is charged once, until the customer cancels
  at: 2026-01-31T12:00:00Z
  given: [{ command: subscription.subscribe, id: s-1 }]
  effects: { charge: { succeeded: {} } }
  steps:
    - until: 2026-02-28T12:00:00Z
      then: { work: [{ name: renew }, { name: charge, payload: { month: 2 } }] }
    - until: 2026-03-30T12:00:00Z
      then: { work: [] }
    - until: 2026-03-31T12:00:00Z
      then: { work: [{ name: renew }, { name: charge, payload: { month: 3 } }] }
    - { command: subscription.cancel, id: s-1 }
    - wait: 90d
      then: { work: [{ name: renew }], timers: [] }

- test: a refused card ends the subscription
  effects: { charge: { failed: {} } }
  command: subscription.subscribe
  id: s-1
  then: { state: { subscription/s-1: { status: cancelled } } }
