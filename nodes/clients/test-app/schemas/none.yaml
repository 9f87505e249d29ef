# A recursive union, with a name that is a keyword of Python.
anyOf:
  - { type: string }
  - { type: array, items: { $ref: none.yaml } }
  - { type: object, additionalProperties: { $ref: none.yaml } }
