saga: stay
starts_on: [parent.started]
on_event:
  parent.started:
    state: { hotel: = event.payload.hotel }
    work: [{ name: reserve, command: { aggregate: hotel, id: = event.payload.hotel, name: reserve } }]
  reserve.accepted:
    set: { number: = event.payload.reply.number }
    timers: [{ name: second_thoughts, after: 5s }]
  reserve.refused: { compensate: true }
  second_thoughts.fired: { complete: true, result: { number: = state.number } }
compensation:
  reserve: { work: [{ name: release, command: { aggregate: hotel, id: = state.hotel, name: release } }] }
