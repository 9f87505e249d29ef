saga: agent
correlate: { task: event.aggregate_id }
starts_on: [task.asked]
define:
  with_message(memory, message): "{'task': memory.task, 'round': memory.round, 'messages': memory.messages + [message]}"
on_event:
  task.asked:
    state: { task: = event.payload, round: 1, messages: [] }
    work: { name: think, effect: ask_model, payload: { task: = event.payload, round: 1, messages: [] } }
  think.succeeded:
    - when: size(event.payload.calls) == 0
      complete: true
      result: { text: = event.payload.text }
    - when: state.round < 30
      set: { round: = state.round + 1, messages: "= state.messages + [event.payload]" }
      work: { for: { call: = event.payload.calls }, name: act, effect: use_tool, payload: = call }
    - { complete: true, result: { error: too_many_rounds } }
  think.failed: { complete: true, result: { error: model_failed } }
  act.succeeded:
    steps: { next: "with_message(state, {'call': event.item, 'output': event.payload.output})" }
    cases:
      - state: = next
        work: { if: event.remaining == 0, name: think, effect: ask_model, payload: = next }
  act.failed: # The model decides what to do about it.
    steps: { next: "with_message(state, {'call': event.item, 'error': event.payload.error})" }
    cases:
      - state: = next
        work: { if: event.remaining == 0, name: think, effect: ask_model, payload: = next }
