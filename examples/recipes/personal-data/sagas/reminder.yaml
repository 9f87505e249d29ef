saga: reminder
correlate: { customer: event.aggregate_id }
starts_on: [customer.registered]
on_event:
  customer.registered:
    set: { email: = event.payload.email }
    timers: [{ name: reminder, after: 7d }]
  reminder.fired, customer.erased: { complete: true }
