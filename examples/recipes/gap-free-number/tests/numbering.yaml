- test: invoices are numbered in order, and each year begins with 1
  at: 2026-12-31T12:00:00Z
  steps:
    - { command: invoice.issue, id: i-1 }
    - { command: invoice.issue, id: i-2 }
    - wait: 1d
    - command: invoice.issue
      id: i-3
      then:
        views:
          invoices/i-1: { year: "2026", number: 1 }
          invoices/i-2: { year: "2026", number: 2 }
          invoices/i-3: { year: "2027", number: 1 }
