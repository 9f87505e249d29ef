aggregate: post
initial_state: { published: false }
schemas:
  commands:
    publish: { type: object, required: [author, title], properties: { author: { type: string }, title: { type: string } } }
commands:
  publish:
    - when: "!state.published"
      events: [{ type: published, payload: = command.payload }]
events:
  published: { set: { published: true } }
