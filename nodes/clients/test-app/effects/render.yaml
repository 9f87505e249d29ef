effect: render
worker: { heartbeat: 10m, timeout: 1h }
retry: { backoff_ms: 10 }
schemas:
  response: { type: object, required: [pages], properties: { pages: { type: integer, minimum: 1 } } }
