projection: people
indexes: { by_words: ['words(email)'] }
on: { item.opened: { view_id: event.aggregate_id, project: { view: { email: = event.payload.email } } } }
