# `cloudlysis simulate` sends these requests in many worlds with crashes and failing services, and checks the rules.
simulation: orders

given:
  - { command: stock.add, id: tea, payload: { qty: 5 } }
  - { command: stock.add, id: cups, payload: { qty: 5 } }

clients:
  - command: order.place
    times: 4
    choose: { teas: { min: 1, max: 3 }, cups: { min: 1, max: 3 } }
    payload:
      lines: [{ sku: tea, qty: = teas, cents: 450 }, { sku: cups, qty: = cups, cents: 900 }]

values:
  paid: aggregates.order.filter(o, o.status == 'paid').map(o, o.id)
  charged: effects.charge_card.map(call, call.payload.order)
  sold: events.stock.filter(e, e.name == 'reserved' && e.payload.order in paid).map(e, e.payload.qty)
  on_hand: aggregates.stock.map(s, s.on_hand)
always: stock.on_hand >= 0
eventually:
  every order ends: order.status in ['paid', 'cancelled']
  only paid orders are charged: charged.sort() == paid.sort()
  no article is lost: sum(sold) + sum(on_hand) == 10

# `cloudlysis simulate --plant release-one` shows how a mistake is found.
mistakes:
  release-one: { file: sagas/checkout.yaml, replace: "qty: = event.item.qty", with: "qty: 1" }
