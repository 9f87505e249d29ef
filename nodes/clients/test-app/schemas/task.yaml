type: object
additionalProperties: false
properties:
  title: { type: string }
  status: { enum: [open, done] }
  note: { type: [string, "null"] }
  hours: { type: integer }
  price: { type: string, format: decimal }
  due: { type: string, format: date-time }
  urgent: { type: boolean }
  tags: { type: array, items: { type: string } }
  place: { type: object, properties: { city: { type: string }, floor: { type: integer } } }
  steps: { type: array, items: { type: object, properties: { name: { type: string } } } }
  e-mail: { type: string }
