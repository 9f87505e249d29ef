effect: notice
delivery: at_most_once
http:
  method: POST
  url: http://192.0.2.254:7070/notice
  body: { tenant: = command.tenant_id, order: = command.payload.order }
