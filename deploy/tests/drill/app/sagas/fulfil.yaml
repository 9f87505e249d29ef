saga: fulfil
correlate: { order.placed: event.aggregate_id }
starts_on: [order.placed]
on_event:
  order.placed:
    state: { order: = event.aggregate_id, approved: false, tier: 0, number: 0, pdf: "" }
    work: [{ name: who, read: { view: customers, id: = event.payload.customer } }]
    timers: [{ name: deadline, at: "= event.timestamp + duration('25s')" }]
  who.succeeded:
    set: { tier: = event.payload.tier }
    work: [{ name: money, saga: { name: collect, id: = state.order, payload: { order: = state.order } } }]
  who.failed: { work: [{ name: drop, command: { aggregate: order, id: = state.order, name: cancel, payload: { reason: no_row } } }], compensate: true }
  money.succeeded:
    work: [{ name: number, command: { aggregate: book, id: numbers, name: next, payload: { order: = state.order } } }]
  money.failed: { work: [{ name: drop, command: { aggregate: order, id: = state.order, name: cancel, payload: { reason: declined } } }], compensate: true }
  number.accepted:
    set: { number: = event.payload.reply.number }
    work: [{ name: print, saga: { name: paper, payload: { order: = state.order } } }]
  print.succeeded:
    - when: state.approved
      work: [{ name: ship, command: { aggregate: order, id: = state.order, name: ship, payload: { number: = state.number, tier: = state.tier, pdf: = event.payload.pdf, edition: "${var:edition}" } } }]
    - set: { pdf: = event.payload.pdf }
  print.failed: { work: [{ name: drop, command: { aggregate: order, id: = state.order, name: cancel, payload: { reason: no_paper } } }], compensate: true }
  signal.approve:
    - when: state.pdf != ''
      set: { approved: true }
      cancel: [deadline]
      work: [{ name: ship, command: { aggregate: order, id: = state.order, name: ship, payload: { number: = state.number, tier: = state.tier, pdf: = state.pdf, edition: "${var:edition}" } } }]
    - set: { approved: true }
      cancel: [deadline]
  deadline.fired: { work: [{ name: drop, command: { aggregate: order, id: = state.order, name: cancel, payload: { reason: deadline } } }], compensate: true }
  ship.accepted: { work: [{ name: tell, effect: { name: notice, payload: { order: = state.order } } }] }
  tell.succeeded: { complete: true }
  tell.failed: { complete: true }
compensation:
  money: { work: [{ name: back, effect: { name: refund, payload: { order: = state.order } } }] }
