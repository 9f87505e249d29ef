aggregate: post
initial_state: { published: false }
commands:
  publish:
    payload: { author: string, title: string }
    cases:
      - when: "!state.published"
        events: [{ type: published, payload: = command.payload }]
events:
  published: { set: { published: true } }
