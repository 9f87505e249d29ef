# An aggregate would hide an occurrence that two partitions fire. A service does not.
schedule: beat
every: 10s
tenants: all
overlap: allow
effect: { name: beat, payload: { order: = occurrence.due_at } }
