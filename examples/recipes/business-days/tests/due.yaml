- test: weekends and Easter do not count, and the local time stays when the clocks change
  at: 2026-03-27T10:00:00Z
  command: ticket.open
  id: t-1
  then: { state: { ticket/t-1: { due_at: 2026-04-07T09:00:00Z } } }

- test: the days are those of the time zone
  at: 2026-01-04T23:30:00Z # It is Monday in Berlin.
  command: ticket.open
  id: t-1
  then: { state: { ticket/t-1: { due_at: 2026-01-11T23:30:00Z } } }
