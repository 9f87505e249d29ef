# It is built again after an erasure, so it no longer counts that customer.
projection: cities
on:
  customer.registered:
    view_id: event.payload.city
    project: { set: { registered: = view.?registered.orValue(0) + 1 } }
