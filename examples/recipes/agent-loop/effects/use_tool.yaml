effect: use_tool
worker: { timeout: 5m }
retry: { attempts_max: 3, then: fail }
schemas:
  response: { type: object, required: [output], properties: { output: { type: string } } }
