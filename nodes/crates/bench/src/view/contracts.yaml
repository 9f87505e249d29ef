projection: contracts
references: { client: users, freelancer: users }
indexes:
  by_client: [client, -number]
  by_freelancer: [freelancer, -number]
  by_words: ["words(title, description)"]
on:
  record.offered:
    view_id: event.aggregate_id
    project: { view: = event.payload }
