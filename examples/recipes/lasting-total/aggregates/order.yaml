aggregate: order
initial_state: { is_placed: false }
personal: [email]

commands:
  place:
    payload: { email: string, cents: { type: integer, minimum: 1 } }
    cases:
      - when: "!state.is_placed"
        events: [{ type: placed, payload: { email: = command.payload.email, cents: = command.payload.cents } }]

events:
  placed: { set: { is_placed: true } }
