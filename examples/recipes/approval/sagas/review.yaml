saga: review
correlate: { expense.submitted: event.aggregate_id }
starts_on: [expense.submitted]
schemas:
  signals:
    decide: { type: object, required: [status], properties: { status: { enum: [approved, rejected] } } }
on_event:
  expense.submitted:
    state: { expense: = event.aggregate_id }
    timers: [{ name: reminder, after: 2d }, { name: deadline, after: 7d }]
  reminder.fired:
    work: [{ name: remind, effect: { name: remind, payload: = state } }]
  signal.decide:
    cancel: [reminder, deadline]
    work: [{ name: close, command: { aggregate: expense, id: = state.expense, name: close, payload: = event.payload } }]
  deadline.fired:
    work: [{ name: close, command: { aggregate: expense, id: = state.expense, name: close, payload: { status: lapsed } } }]
  close.accepted: { complete: true }
  close.refused: {} # An earlier decision has closed it.
