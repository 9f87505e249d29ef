projection: payments
indexes: { by_approver: [approver, status, due] }
references: { claim: inbox }
view_id: event.aggregate_id + ':' + event.payload.payment
on:
  account.proposed:
    view: { claim: = event.aggregate_id, amount: = event.payload.amount, by: = event.caller, approver: = event.payload.approver, due: = event.payload.due, status: proposed }
  account.reassigned: { set: { approver: = event.payload.approver } }
  account.escalated: { set: { escalated: true } }
  account.approved: { set: { status: approved, approved_by: = event.caller } }
  account.rejected: { set: { status: rejected } }
  account.paid: { set: { status: paid, paid_at: = event.timestamp } }
  account.payment_failed: { set: { status: failed } }
