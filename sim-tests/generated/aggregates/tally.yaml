aggregate: tally
initial_state: { count: 0 }
commands:
  record:
    - { when: command.payload.fails, refusal: { code: unlucky, message: this step fails } }
    - events: [{ type: recorded, payload: = command.payload }]
      reply: { count: = state.count, level: '= has(command.payload.contact) ? command.payload.contact.level : 0' }
  note: { events: [{ type: noted, payload: = command.payload }] }
  ask: { events: [{ type: asked }] }
events:
  asked: {}
  noted: {}
  recorded: { set: { count: = state.count + 1 } }
