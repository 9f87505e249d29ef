- test: each overdue invoice gets one reminder on Monday
  at: 2026-01-01T12:00:00Z
  given:
    - { command: invoice.issue, id: i-1 }
    - { command: invoice.issue, id: i-2 }
    - { command: invoice.issue, id: i-3 }
    - { command: invoice.pay, id: i-2 }
  steps:
    - { until: 2026-01-19T07:00:00Z, then: { events: [] } }
    - { command: invoice.issue, id: i-4 }
    - wait: 1h
      then: { events: [{ event: invoice.reminded, id: i-1 }, { event: invoice.reminded, id: i-3 }] }
