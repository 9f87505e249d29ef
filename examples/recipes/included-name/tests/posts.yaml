- test: a post has the current name of its author, and the users cannot be listed
  given:
    - { command: user.save, id: ann, payload: { name: Ann, email: ann@example.com } }
    - { command: post.publish, id: p-1, payload: { author: ann, title: Hello } }
  command: user.save
  id: ann
  payload: { name: Anna, email: ann@example.com }
  then:
    queries:
      - view: posts
        as: { role: member, id: bob }
        include: author
        rows: [{ id: p-1, included: { author: { row: { name: Anna, email: null } } } }]
      - { view: users, as: { role: member, id: bob }, denied: true }
