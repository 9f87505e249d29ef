role: author
commands:
  note.write: { when: id == caller.id && claims.city == 'Łódź 🏭' }
