simulation: orders
clients:
  - command: order.place
    times: 4
    payload: { email: anna@example.com, cents: 100 }
eventually:
  each order is booked once: aggregates.day.map(day, day.cents).sum() == 100 * size(aggregates.order)
