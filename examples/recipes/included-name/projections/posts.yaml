projection: posts
references: { author: users }
on:
  post.published:
    view_id: event.aggregate_id
    project: { view: { author: = event.payload.author, title: = event.payload.title } }
