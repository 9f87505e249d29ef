# An order is placed, then paid or cancelled.
aggregate: order
initial_state: { status: none }

commands:
  place:
    payload: schemas/order.yaml
    cases:
      - when: state.status != 'none'
        refusal: { code: exists, message: "= 'the order is ' + state.status" }
      - when: size(command.payload.lines.map(line, line.sku).distinct()) < size(command.payload.lines)
        refusal: { code: duplicate_lines, message: each article can be in one line only }
      - events:
          - type: placed
            payload:
              lines: = command.payload.lines
              cents: = total(command.payload.lines)
              card: = command.payload.get('card', 'valid')
  # The other commands are for the saga.
  confirm:
    events: [{ type: paid }]
  cancel:
    payload: { reason: string }
    events: [{ type: cancelled, payload: { reason: = command.payload.reason } }]

events:
  placed: { set: { status: placed } }
  paid: { set: { status: paid } }
  cancelled: { set: { status: cancelled } }
