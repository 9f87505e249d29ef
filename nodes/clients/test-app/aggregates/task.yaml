aggregate: task
initial_state: { exists: false }
commands:
  plan:
    events: [{ type: planned, payload: = command.payload }]
  divide:
    events: [{ type: divided, payload: = command.payload }]
  forget:
    erase: true
events:
  planned: { set: { exists: true } }
  divided: { set: { exists: true } }
schemas:
  events:
    planned: { $ref: schemas/task.yaml }
  commands:
    plan: { $ref: schemas/task.yaml }
    divide: { type: object, required: [by], properties: { by: { type: integer } } }
