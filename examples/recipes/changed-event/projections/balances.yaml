projection: balances
view_id: event.aggregate_id
on:
  account.deposited: { set: { balance: = view.?balance.orValue('0.00') + event.payload.amount } }
