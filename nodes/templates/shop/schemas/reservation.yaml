type: object
required: [order, qty]
properties:
  order: { type: string }
  qty: { type: integer, minimum: 1 }
