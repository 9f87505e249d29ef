# Money of one customer: never less than nothing, and only what moved here or away.
aggregate: account
initial_state: { balance: 0, currency: EUR }

commands:
  deposit:
    - events: [{ type: deposited, payload: { cents: = command.payload.cents } }]
  withdraw:
    - when: state.balance < command.payload.cents
      refusal: { code: too_little, message: "= string(state.balance) + ' there'" }
    - events: [{ type: withdrawn, payload: { cents: = command.payload.cents } }]
  credit:
    - when: command.id == 'closed'
      refusal: { code: closed, message: nobody has this account any more }
    - events: [{ type: credited, payload: { cents: = command.payload.cents } }]

events:
  # Deposits are stored in an earlier form. The state shows whether they were converted.
  deposited:
    upcast:
      - when: "!has(event.payload.currency)"
        payload: { cents: = event.payload.cents, currency: EUR }
    set:
      balance: = state.balance + event.payload.cents
      currency: "= has(event.payload.currency) ? event.payload.currency : 'missing'"
  withdrawn: { set: { balance: = state.balance - event.payload.cents } }
  credited: { set: { balance: = state.balance + event.payload.cents } }
