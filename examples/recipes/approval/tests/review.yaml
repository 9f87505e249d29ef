- test: a decision closes the expense
  given: [{ command: expense.submit, id: e-1 }]
  signal: review.decide
  id: e-1
  payload: { status: approved }
  then:
    state: { expense/e-1: { status: approved } }
    timers: []

- test: without a decision, a reminder is sent, and then the expense lapses
  given: [{ command: expense.submit, id: e-1 }]
  effects: { remind: { succeeded: {} } }
  steps:
    - wait: 2d
      then: { work: [{ effect: remind }] }
    - wait: 5d
      then: { state: { expense/e-1: { status: lapsed } } }
