# A summary, from which an erasure subtracts.
projection: visits
on:
  item.opened: { view_id: "'all'", project: { view: { count: "= (view == null ? 0 : view.count) + 1" } } }
  item.erased: { view_id: "'all'", project: { view: { count: "= (view == null ? 0 : view.count) - 1" } } }
