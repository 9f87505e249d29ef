webhook: bank
verify: { scheme: hmac, secret: "${secret:bank}", header: X-Signature }
id: = body.id
tenant: = body.tenant
cases:
  - command: { aggregate: order, id: = body.order, name: record_payment, payload: {} }
