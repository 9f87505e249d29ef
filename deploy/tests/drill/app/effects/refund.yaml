effect: refund
http:
  method: POST
  url: http://192.0.2.254:7070/refund
  body: { tenant: = command.tenant_id, order: = command.payload.order }
