effect: charge
http:
  method: POST
  url: http://192.0.2.254:7070/charge
  body: { tenant: = command.tenant_id, order: = command.payload.order }
