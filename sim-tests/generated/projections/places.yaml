# An erasure leaves a part of the row. Queries can include the row of `totals`.
projection: places
references: { item: totals }
on:
  item.opened:
    view_id: event.aggregate_id
    project: { view: { item: = event.aggregate_id, luck: = event.payload.luck, email: = event.payload.email } }
  item.erased: { view_id: event.aggregate_id, project: { view: { item: = event.aggregate_id, luck: = view.luck } } }
