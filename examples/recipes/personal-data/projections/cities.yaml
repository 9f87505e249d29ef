# It is built again after an erasure, so it no longer counts that customer.
projection: cities
view_id: event.payload.city
on:
  customer.registered: { set: { registered: = view.?registered.orValue(0) + 1 } }
