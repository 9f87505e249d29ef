saga: journey
correlate: { trip: event.aggregate_id }
starts_on: [trip.booked]
on_event:
  trip.booked:
    state: { hotel: = event.payload.hotel }
    work: { name: price, read: { aggregate: hotel, id: = event.payload.hotel } }
  price.succeeded:
    set: { cents: = event.payload.cents }
    work: { saga: stay, payload: { hotel: = state.hotel } }
  stay.succeeded: { complete: true, result: { number: = event.payload.number, cents: = state.cents } }
  price.failed: { compensate: true, result: { reason: unknown_hotel } }
  stay.failed: { compensate: true, result: { reason: no_room } }
  trip.cancelled: { compensate: true, result: { reason: cancelled } }
