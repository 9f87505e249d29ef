- test: the model gets the output or the error of each tool
  given: [{ command: task.ask, id: t-1, payload: { question: Is it warm?, account: anna, is_urgent: false } }]
  steps:
    - respond:
        ask_model: [{ succeeded: { text: I will look., calls: [{ tool: weather, input: Graz }, { tool: search, input: Graz }] } }]
      then: { work: [{ name: act, payload: { tool: weather } }, { name: act, payload: { tool: search } }] }
    - respond: { use_tool: [{ succeeded: { output: 25 °C } }] }
      then: { work: [] }
    - respond: { use_tool: [{ failed: { error: no results } }] }
      then:
        work:
          - name: think
            payload:
              round: 2
              messages: [{ text: I will look. }, { call: { tool: weather }, output: 25 °C }, { call: { tool: search }, error: no results }]
    - respond: { ask_model: { succeeded: { text: It is., calls: [] } } }
      then: { sagas: { agent/t-1: { status: completed, result: { text: It is. } } } }

- test: the loop ends after 30 rounds
  effects:
    ask_model: { succeeded: { text: Once more., calls: [{ tool: search, input: Graz }] } }
    use_tool: { succeeded: { output: nothing } }
  steps:
    - { command: task.ask, id: t-1, payload: { question: Is it warm?, account: anna, is_urgent: false } }
    - wait: 1m
      then: { sagas: { agent/t-1: { state: { round: 30 }, result: { error: too_many_rounds } } } }

- test: the third task of an account waits for a slot, and another account does not
  given:
    - { command: task.ask, id: t-1, payload: { question: One?, account: anna, is_urgent: false } }
    - { command: task.ask, id: t-2, payload: { question: Two?, account: anna, is_urgent: false } }
  steps:
    - { wait: 1s }
    - { command: task.ask, id: t-3, payload: { question: Three?, account: anna, is_urgent: false } }
    - { wait: 1s, then: { requests: [] } }
    - command: task.ask
      id: t-4
      payload: { question: Four?, account: ben, is_urgent: false }
      then: { requests: [{ effect: ask_model, body: { task: { account: ben } } }] }
