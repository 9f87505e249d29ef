aggregate: note
initial_state: { exists: false }
commands:
  write:
    events: [{ type: written, payload: = command.payload }]
  archive:
    - when: "!state.exists"
      refusal: { code: not_written, message: the note does not exist }
    - events: [{ type: archived }]
  print:
    events: [{ type: print_requested, payload: = command.payload }]
  record:
    events: [{ type: print_ended, payload: = command.payload }]
events:
  written: { set: { exists: true } }
  archived: { set: { exists: false } }
  print_requested: { set: { exists: true } }
  print_ended: { set: { exists: true } }
schemas:
  commands:
    write:
      type: object
      required: [text]
      properties:
        text: { type: string }
        size: { type: integer, maximum: 18446744073709551615 }
    print:
      type: object
      required: [effect]
      properties:
        effect: { enum: [render, watch] }
