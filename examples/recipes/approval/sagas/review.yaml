saga: review
correlate: { expense: event.aggregate_id }
starts_on: [expense.submitted]
schemas:
  signals:
    decide: { type: object, required: [status], properties: { status: { enum: [approved, rejected] } } }
on_event:
  expense.submitted:
    state: { expense: = event.aggregate_id }
    timers: [{ name: reminder, after: 2d }, { name: deadline, after: 7d }]
  reminder.fired:
    work: { effect: remind, payload: = state }
  signal.decide:
    cancel: [reminder, deadline]
    work: { command: expense.close, id: = state.expense, payload: = event.payload }
  deadline.fired:
    work: { command: expense.close, id: = state.expense, payload: { status: lapsed } }
  close.accepted: { complete: true }
  close.refused: {} # An earlier decision has closed it.
