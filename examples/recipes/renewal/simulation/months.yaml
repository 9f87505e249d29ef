simulation: months
clients:
  - command: subscription.subscribe
    then: [{ command: subscription.cancel, within: 100d }]
services:
  charge: { never: [refused] }
eventually:
  each billed month is charged once: effects.charge.filter(call, call.payload.id == subscription.id).size() == subscription.month
