effect: ask_model
worker:
  at_once: 2
  key: = command.payload.task.account
  head_start: "= command.payload.task.is_urgent ? duration('10m') : duration('0s')"
limits: { per_minute: 600 }
schemas:
  response:
    type: object
    required: [text, calls]
    properties:
      text: { type: string }
      calls:
        type: array
        maxItems: 8
        items:
          type: object
          required: [tool, input]
          properties: { tool: { type: string }, input: { type: string } }
