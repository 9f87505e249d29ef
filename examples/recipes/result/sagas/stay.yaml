saga: stay
starts_on: [parent.started]
on_event:
  parent.started:
    state: { hotel: = event.payload.hotel }
    work:
      command: hotel.reserve
      id: = event.payload.hotel
      undo: { command: hotel.release, id: = state.hotel }
  reserve.accepted:
    set: { number: = event.payload.reply.number }
    timers: [{ name: second_thoughts, after: 5s }]
  reserve.refused: { compensate: true }
  second_thoughts.fired: { complete: true, result: { number: = state.number } }
