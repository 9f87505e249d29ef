# Runs until a signal gives its result.
saga: review
correlate: { account.applied: event.aggregate_id }
starts_on: [account.applied]
on_event:
  account.applied: { state: {} }
  signal.approve: { complete: true, result: { by: = event.payload.by } }
schemas:
  signals:
    approve: { type: object, required: [by], properties: { by: { type: string } } }
