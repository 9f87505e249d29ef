# Authorises the card, waits for the capture, and releases the card if it does not come in time.
saga: collect
correlate: { payment: event.aggregate_id }
starts_on: [payment.requested]

on_event:
  payment.requested:
    state: { payment: = event.aggregate_id, authorisation: null }
    work:
      name: authorisation
      effect: authorise_card
      payload: { payment: = event.aggregate_id, amount: = event.payload.amount, card: = event.payload.card }
      undo: { name: void, effect: void_card, payload: { authorisation: = state.authorisation } }
  authorisation.succeeded:
    set: { authorisation: = string(event.payload.id) }
    work: { command: payment.authorise, id: = state.payment }
    timers: [{ name: hold, after: = hold_time }]
  authorisation.failed:
    work: { command: payment.fail, id: = state.payment, payload: { reason: card declined } }
    complete: true

  payment.capture_requested:
    cancel: [hold]
    work: { name: capture, effect: capture_card, payload: { authorisation: = state.authorisation } }
  capture.succeeded:
    work: { command: payment.settle, id: = state.payment }
    complete: true
  capture.failed:
    work: { command: payment.fail, id: = state.payment, payload: { reason: capture refused } }
    compensate: true

  hold.fired:
    work: { command: payment.release, id: = state.payment }
  release.accepted: { compensate: true }
  # The capture was requested at the same moment.
  release.refused: {}
