projection: notes
on:
  note.written:
    view_id: event.aggregate_id
    project: { view: = event.payload }
  note.archived:
    view_id: event.aggregate_id
    project: { delete: true }
schemas:
  row:
    type: object
    required: [text]
    properties:
      text: { type: string }
      size: { type: integer, maximum: 18446744073709551615 }
