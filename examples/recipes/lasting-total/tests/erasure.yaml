- test: the revenue keeps an erased order
  at: 2026-03-02T10:00:00Z
  given:
    - { command: order.place, id: o-1, payload: { email: anna@example.com, cents: 700 } }
    - { command: order.place, id: o-2, payload: { email: ben@example.com, cents: 30 } }
  steps:
    - event: order.erased
      id: o-1
      then:
        views: { revenue/2026-03-02: { cents: 730 }, order_totals/2026-03-02: { cents: 30 } }
