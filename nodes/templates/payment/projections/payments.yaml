# One row for each payment, with the fee and what remains.
projection: payments
view_id: event.aggregate_id
on:
  payment.requested:
    view:
      status: requested
      amount: = event.payload.amount
      fee: = fee(event.payload.amount)
      net: = decimal(event.payload.amount) - fee(event.payload.amount)
  payment.authorised: { set: { status: authorised } }
  payment.captured: { set: { status: captured } }
  payment.failed: { set: { status: failed, reason: = event.payload.reason } }
  payment.released: { set: { status: released } }
