# Names, descriptions and schemas that are difficult for the generator.
aggregate: odd-names
initial_state: {}
commands:
  class: { events: [{ type: done }] }
  grow: { events: [{ type: done }] }
events:
  done: { state: {} }
schemas:
  commands:
    class:
      description: "It ends a comment */ and a string \"\"\" \0 \r\n# mypy: ignore-errors\n// @ts-nocheck \\"
      type: object
      required: [class]
      properties:
        class: { enum: ["a\"b", "c\\d", "ä\n😀", 7, true, null], description: "*/ \"" }
        a-b: { type: object, properties: { list: { type: array, items: { type: string } }, __proto: { type: integer } } }
        "": { type: object, properties: {}, additionalProperties: false }
        counts: { type: object, additionalProperties: { type: integer } }
        never: false
        nested: { $ref: schemas/none.yaml }
        shape:
          type: object
          required: [kind]
          properties: { kind: { type: string } }
          oneOf:
            - { required: [radius], properties: { kind: { const: circle }, radius: { type: number } } }
            - { required: [side], properties: { kind: { const: square }, side: { type: number } } }
    grow: schemas/client.yaml
