# What the shop has of one article.
aggregate: stock
initial_state: { on_hand: 0 }

commands:
  add:
    payload: { qty: { type: integer, minimum: 1 } }
    events: [{ type: added, payload: { qty: = command.payload.qty } }]
  # The other commands are for the saga.
  reserve:
    payload: schemas/reservation.yaml
    cases:
      - when: state.on_hand < command.payload.qty
        refusal: { code: out_of_stock, message: "= string(state.on_hand) + ' on hand'" }
      - events: [{ type: reserved, payload: { order: = command.payload.order, qty: = command.payload.qty } }]
  release:
    payload: schemas/reservation.yaml
    events: [{ type: released, payload: { order: = command.payload.order, qty: = command.payload.qty } }]

events:
  added: { set: { on_hand: = state.on_hand + event.payload.qty } }
  reserved: { set: { on_hand: = state.on_hand - event.payload.qty } }
  released: { set: { on_hand: = state.on_hand + event.payload.qty } }
