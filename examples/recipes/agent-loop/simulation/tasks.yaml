simulation: tasks
clients:
  - command: task.ask
    times: 3
    choose: { account: [anna, anna, ben], is_urgent: [true, false] }
    payload: { question: Is it warm?, account: = account, is_urgent: = is_urgent }
services:
  ask_model:
    response:
      - when: request.round < 2
        succeeded: { text: I will look., calls: [{ tool: weather, input: Graz }, { tool: search, input: Graz }] }
      - succeeded: { text: It is., calls: [] }
allow: { not_undone: [use_tool] } # These tools only read.
eventually:
  the model hears of every call: effects.ask_model.all(job, size(job.payload.messages) == (job.payload.round - 1) * 3)
  every task ends: agent.status == 'completed'
