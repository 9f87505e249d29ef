role: customer
commands: { document.register: {}, document.confirm: {}, document.forget: {} }
views:
  documents: { rows: row.owner == caller.name }
