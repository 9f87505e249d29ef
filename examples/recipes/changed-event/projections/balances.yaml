projection: balances
on:
  account.deposited:
    view_id: event.aggregate_id
    project: { set: { balance: = view.?balance.orValue('0.00') + event.payload.amount } }
