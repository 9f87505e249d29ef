projection: posts
references: { author: users }
view_id: event.aggregate_id
on:
  post.published: { view: { author: = event.payload.author, title: = event.payload.title } }
