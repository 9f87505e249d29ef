effect: render
worker: { heartbeat: 8s, timeout: 10m }
