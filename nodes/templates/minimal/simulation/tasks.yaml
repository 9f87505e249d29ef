# `cloudlysis simulate` sends these requests in many worlds with crashes, and checks the rules.
simulation: tasks

clients:
  # The payload is generated from the schema.
  - command: task.add
    times: 3
    then: [{ command: task.finish, times: 2, chance: 0.7 }]

always:
  a task is finished once: size(events.task.filter(e, e.id == task.id && e.name == 'finished')) <= 1
eventually:
  every task has a row: views.tasks.exists(row, row.id == task.id)
