webhook: notice
verify: { scheme: standard_webhooks, secret: '${secret:key}' }
cases: [{ command: { aggregate: item, id: = body.id, name: touch, payload: { id: = body.id, path: null } } }]
