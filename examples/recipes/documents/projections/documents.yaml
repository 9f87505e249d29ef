projection: documents
indexes: { by_owner: [owner] }
view_id: event.aggregate_id
on:
  document.registered: { view: { owner: = event.caller, name: = event.payload.name, size: = event.payload.size, is_uploaded: false } }
  document.uploaded: { set: { is_uploaded: true } }
