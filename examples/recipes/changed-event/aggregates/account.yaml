aggregate: account
initial_state: { balance: "0.00" }
commands:
  deposit:
    payload: { amount: decimal }
    events: [{ type: deposited, payload: { amount: = command.payload.amount } }]
events:
  deposited:
    renamed_from: paid_in
    upcast:
      - when: "!has(event.payload.amount)"
        payload: { amount: "= decimal(event.payload.cents).divide(100, 2)" }
    set: { balance: = state.balance + event.payload.amount }
