saga: reminder
correlate:
  customer.registered: event.aggregate_id
  customer.erased: event.aggregate_id
starts_on: [customer.registered]
on_event:
  customer.registered:
    set: { email: = event.payload.email }
    timers: [{ name: reminder, after: 7d }]
  reminder.fired: { complete: true }
  customer.erased: { complete: true }
