# Like `notify`, but at most once.
effect: notify_once
http:
  method: POST
  url: "= 'http://' + command.payload.host + '/members/' + urlEncode(command.payload.inbox) + '/counter/ticks'"
  headers: { x-tenant-id: "= command.tenant_id" }
timeout_ms: 1000
delivery: at_most_once
retry: { backoff_ms: 50, backoff_ms_max: 500 }
