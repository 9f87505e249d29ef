# `cloudlysis simulate` sends these requests in many worlds with crashes and failing services, and checks the rules.
simulation: payments

clients:
  # The payload is generated from the schema.
  - command: payment.request
    times: 3
    then: [{ command: payment.capture, chance: 0.8, within: 200h }]

values:
  captured: aggregates.payment.filter(p, p.status == 'captured').map(p, p.id).sort()
  charged: effects.capture_card.map(call, call.instance).sort()
eventually:
  every payment ends: payment.status in ['captured', 'failed', 'released']
  only captured payments are charged: charged == captured
