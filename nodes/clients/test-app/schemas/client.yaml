# A recursive object, with a name that generated files use themselves.
type: object
required: [name]
properties:
  name: { type: string, description: "A \"name\"" }
  children: { type: array, items: { $ref: client.yaml } }
