# One call to the model: it reads a document, or plays a round of an assessment.
effect: llm
worker:
  heartbeat: 10s
  timeout: 10m
  at_once: 3 # For each insurer, because each is a tenant.
  head_start: "= command.payload.urgent ? duration('1h') : duration('0s')"
# The provider allows 600. The rest is a margin, because a job reaches the provider a little after it starts.
limits: { per_minute: 540, scope: installation }
retry: { attempts_max: 5, backoff_ms: 500, then: fail }
schemas:
  response:
    type: object
    required: [file]
    properties: { file: { type: string }, tool: { type: string }, estimate: { $ref: schemas/money.yaml } }
