# One row for each article: how many are on hand.
projection: articles
view_id: event.aggregate_id
on:
  stock.added: { set: { on_hand: "= (view == null ? 0 : view.on_hand) + event.payload.qty" } }
  stock.reserved: { set: { on_hand: = view.on_hand - event.payload.qty } }
  stock.released: { set: { on_hand: = view.on_hand + event.payload.qty } }
