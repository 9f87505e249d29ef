schedule: reminders
cron: "0 8 * * mon"
overlap: allow
for_rows:
  invoice: { view: unpaid, filter: due_at < $now, with: { now: = occurrence.due_at } }
command: { aggregate: invoice, id: = invoice.id, name: remind }
