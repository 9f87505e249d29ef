# A summary that is not built again after erasures.
projection: kept
on_erasure: keep
on:
  item.opened: { view_id: "'all'", project: { set: { opened: "= view.?opened.orValue(0) + 1" } } }
  item.erased: { view_id: "'all'", project: { set: { erased: "= view.?erased.orValue(0) + 1" } } }
