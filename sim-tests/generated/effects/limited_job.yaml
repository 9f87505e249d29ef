effect: job
worker:
  heartbeat: 1s
  timeout: 4s
  at_once: 1
  key: = string(command.payload.fails)
  head_start: "= size(command.payload.by) % 2 == 0 ? duration('500ms') : duration('0s')"
limits: { per_minute: 300 }
retry: { backoff_ms: 50, backoff_ms_max: 1000 }
