- test: only the owner sees, confirms and erases a document
  given:
    - command: document.register
      id: d-1
      as: { roles: [customer], user: anna }
      payload: { name: scan.pdf, size: 1, md5: DMF1ucDxtqgxw5niaXcmYQ== }
  steps:
    - command: document.confirm
      id: d-1
      as: { roles: [customer], user: ben }
      then: { refusal: { code: not_applicable } }
    - command: document.forget
      id: d-1
      as: { roles: [customer], user: ben }
      then:
        refusal: { code: not_applicable }
        queries:
          - { view: documents, as: { roles: [customer], user: anna }, ids: [d-1] }
          - { view: documents, as: { roles: [customer], user: ben }, ids: [] }
    - command: document.forget
      id: d-1
      as: { roles: [customer], user: anna }
      then: { views: { documents/d-1: null }, requests: [] }
    - wait: 1h
      then: { requests: [{ effect: delete_file, body: { id: d-1 } }] }

- test: a document that is not confirmed within a day is erased
  given:
    - { command: document.register, id: d-1, payload: { name: a.pdf, size: 1, md5: DMF1ucDxtqgxw5niaXcmYQ== } }
    - { command: document.register, id: d-2, payload: { name: b.pdf, size: 1, md5: DMF1ucDxtqgxw5niaXcmYQ== } }
    - { command: document.confirm, id: d-2 }
  wait: 25h
  then:
    views: { documents/d-1: null, documents/d-2: { is_uploaded: true } }
    requests: [{ effect: delete_file, body: { id: d-1 } }]

- test: an id cannot name another path
  command: document.register
  id: ../d-1
  payload: { name: scan.pdf, size: 1, md5: DMF1ucDxtqgxw5niaXcmYQ== }
  then: { refusal: { code: invalid_id } }
