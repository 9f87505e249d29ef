- test: an event in the earlier form counts like a new one
  given: [{ event: account.deposited, id: a-1, payload: { cents: 1250 } }]
  command: account.deposit
  id: a-1
  payload: { amount: "0.25" }
  then:
    state: { account/a-1: { balance: "12.75" } }
    views: { balances/a-1: { balance: "12.75" } }
