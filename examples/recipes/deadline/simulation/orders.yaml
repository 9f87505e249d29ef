simulation: orders
clients:
  - command: order.place
    times: 3
    then: [{ command: order.pay, within: 20m, chance: 0.8 }]
eventually:
  every order ends: order.status in ['paid', 'expired']
  no order is paid and expired: events.order.filter(e, e.id == order.id).size() == 2
