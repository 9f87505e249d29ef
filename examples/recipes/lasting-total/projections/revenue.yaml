projection: revenue
view_id: event.aggregate_id
on:
  day.booked: { set: { cents: = view.?cents.orValue(0) + event.payload.cents } }
