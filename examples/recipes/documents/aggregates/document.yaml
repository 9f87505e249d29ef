aggregate: document
initial_state: { status: new, owner: null }
personal: [name, md5]
retention: { after: [registered], keep: 1d, command: abandon }

commands:
  register:
    payload:
      name: { type: string, maxLength: 255 }
      size: { type: integer, minimum: 1, maximum: 1000000000 }
      md5: { type: string, pattern: "^[A-Za-z0-9+/]{22}==$" } # In Base64, as S3 expects it.
    cases:
      - when: "!command.id.matches('^[a-z0-9-]+$')" # The id becomes part of a path in the bucket.
        refusal: { code: invalid_id, message: "an id has only a-z, 0-9 and hyphens" }
      - when: state.status == 'new'
        events:
          - type: registered
            payload: { name: = command.payload.name, size: = command.payload.size, md5: = command.payload.md5 }
  confirm:
    - when: state.status == 'registered' && command.caller == state.owner
      events: [{ type: uploaded }]
  abandon:
    - when: state.status == 'registered'
      erase: true
  forget:
    - when: command.caller == state.owner
      erase: true

events:
  registered: { set: { status: registered, owner: = event.caller } }
  uploaded: { set: { status: uploaded } }
