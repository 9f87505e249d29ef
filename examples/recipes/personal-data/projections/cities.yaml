# It copies nothing personal, so it keeps its counts.
projection: cities
on:
  customer.registered:
    view_id: event.payload.city
    project: { set: { registered: = view.?registered.orValue(0) + 1 } }
