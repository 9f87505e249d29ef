# The lease is short, for the tests of heartbeats.
effect: watch
worker: { heartbeat: 3s, timeout: 1h }
retry: { backoff_ms: 10 }
