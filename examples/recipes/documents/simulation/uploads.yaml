simulation: uploads
clients:
  - command: document.register
    times: 3
    payload: { name: scan.pdf, size: 1, md5: DMF1ucDxtqgxw5niaXcmYQ== }
    then:
      - { command: document.confirm, chance: 0.7, within: 30h }
      - { command: document.forget, chance: 0.3, within: 30h }
services:
  delete_file: { never: [refused] }
eventually:
  no abandoned upload is left: document.status == 'uploaded'
  the file of each erased document is deleted: sagas.removal.all(saga, effects.delete_file.exists(job, job.payload.id == saga.id))
  no other file is deleted: effects.delete_file.all(job, !aggregates.document.exists(kept, kept.id == job.payload.id))
