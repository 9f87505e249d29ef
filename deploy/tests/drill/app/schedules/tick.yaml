schedule: tick
every: 5s
tenants: all
overlap: allow
catch_up: { policy: all, window: 1h }
command: { aggregate: book, id: ticks, name: tick, payload: { due: = occurrence.due_at } }
