role: member
commands:
  user.save: { when: id == caller.id }
  post.publish: { when: payload.author == caller.id }
views:
  posts: {}
  users: { list: false, hide: [email] }
