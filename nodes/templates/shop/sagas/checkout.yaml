# Reserves all articles of an order, then charges the card. If one of them fails, the articles go back to the stock.
saga: checkout
correlate: { order: event.aggregate_id }
starts_on: [order.placed]

on_event:
  order.placed:
    state: { order: = event.aggregate_id, cents: = event.payload.cents, card: = event.payload.card }
    work:
      for: { line: = event.payload.lines }
      command: stock.reserve
      id: = line.sku
      payload: { order: = event.aggregate_id, qty: = line.qty }
      undo:
        command: stock.release
        id: = event.item.sku
        payload: { order: = state.order, qty: = event.item.qty }

  reserve.accepted:
    # Some articles are not reserved yet.
    - when: event.remaining > 0
    - work:
        name: charge
        effect: charge_card
        payload: { order: = state.order, cents: = state.cents, card: = state.card }
  reserve.refused:
    work: { command: order.cancel, id: = state.order, payload: { reason: = event.payload.code } }
    compensate: true

  charge.succeeded:
    work: { command: order.confirm, id: = state.order }
    complete: true
  charge.failed:
    work: { command: order.cancel, id: = state.order, payload: { reason: card_declined } }
    compensate: true
