aggregate: order
initial_state: { is_placed: false }
personal: [email]

commands:
  place:
    - when: "!state.is_placed"
      events: [{ type: placed, payload: { email: = command.payload.email, cents: = command.payload.cents } }]

events:
  placed: { set: { is_placed: true } }

schemas:
  commands:
    place:
      type: object
      required: [email, cents]
      properties: { email: { type: string }, cents: { type: integer, minimum: 1 } }
