# A call to the host of a member. Its address is computed.
effect: notify
http:
  method: POST
  url: "= 'http://' + command.payload.host + '/members/' + urlEncode(command.payload.inbox) + '/counter/ticks'"
  headers: { x-tenant-id: "= command.tenant_id" }
timeout_ms: 1000
retry: { backoff_ms: 50, backoff_ms_max: 500 }
