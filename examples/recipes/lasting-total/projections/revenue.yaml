projection: revenue
on:
  day.booked:
    view_id: event.aggregate_id
    project: { set: { cents: = view.?cents.orValue(0) + event.payload.cents } }
