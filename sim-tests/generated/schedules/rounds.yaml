# The oracle of schedules knows its names and its times.
schedule: rounds
every: 5s
tenants: [t1]
saga: { name: round, payload: { id: e0, path: = occurrence.id, luck: 1, email: null } }
overlap: skip
catch_up: { policy: all, window: 20s, occurrences_max: 3 }
