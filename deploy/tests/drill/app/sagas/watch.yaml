# One instance for each customer stays open, for batches and erasures.
saga: watch
correlate: { customer.registered: event.aggregate_id, customer.erased: event.aggregate_id }
starts_on: [customer.registered]
on_event:
  customer.registered: { state: { customer: = event.aggregate_id } }
  customer.erased: { complete: true }
  signal.poke:
    work: [{ name: note, command: { aggregate: book, id: pokes, name: poke, payload: { customer: = state.customer, batch: = event.payload.batch } } }]
