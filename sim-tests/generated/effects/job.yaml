effect: job
worker: { heartbeat: 1s, timeout: 4s }
retry: { backoff_ms: 50, backoff_ms_max: 1000 }
