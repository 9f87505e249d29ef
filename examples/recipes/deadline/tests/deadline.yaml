- test: a paid order does not expire
  given: [{ command: order.place, id: o-1 }, { command: order.pay, id: o-1 }]
  wait: 1h
  then:
    state: { order/o-1: { status: paid } }
    sagas: { payment/o-1: { status: completed } }

- test: a payment after the deadline is refused
  given: [{ command: order.place, id: o-1 }]
  steps:
    - wait: 15m
      then: { events: [{ event: order.expired }] }
    - command: order.pay
      id: o-1
      then: { refusal: { code: not_applicable } }
