# Authorises the card, waits for the capture, and releases the card if it does not come in time.
saga: collect
correlate:
  payment.requested: event.aggregate_id
  payment.capture_requested: event.aggregate_id
starts_on: [payment.requested]

on_event:
  payment.requested:
    state: { payment: = event.aggregate_id, authorisation: null }
    work:
      - name: authorisation
        effect:
          name: authorise_card
          payload: { payment: = event.aggregate_id, amount: = event.payload.amount, card: = event.payload.card }
  authorisation.succeeded:
    set: { authorisation: = string(event.payload.id) }
    work: [{ name: authorise, command: { aggregate: payment, id: = state.payment, name: authorise } }]
    timers: [{ name: hold, after: = hold_time }]
  authorisation.failed:
    work:
      - name: fail
        command: { aggregate: payment, id: = state.payment, name: fail, payload: { reason: card declined } }
    complete: true

  payment.capture_requested:
    cancel: [hold]
    work: [{ name: capture, effect: { name: capture_card, payload: { authorisation: = state.authorisation } } }]
  capture.succeeded:
    work: [{ name: settle, command: { aggregate: payment, id: = state.payment, name: settle } }]
    complete: true
  capture.failed:
    work:
      - name: fail
        command: { aggregate: payment, id: = state.payment, name: fail, payload: { reason: capture refused } }
    compensate: true

  hold.fired:
    work: [{ name: release, command: { aggregate: payment, id: = state.payment, name: release } }]
  release.accepted: { compensate: true }
  # The capture was requested at the same moment.
  release.refused: {}

compensation:
  authorisation:
    work: [{ name: void, effect: { name: void_card, payload: { authorisation: = state.authorisation } } }]
