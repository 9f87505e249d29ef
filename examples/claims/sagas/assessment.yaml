# The agent loop: note the round, think, use a tool. The conversation is in the file store, because a state holds at most 256 KiB.
# Only one step is open at a time, so `restart --from think` can repeat the last round.
saga: assessment
runs: many
correlate: { claim: event.aggregate_id }
starts_on: [claim.assessment_requested]
searchable: [outcome]
on_event:
  claim.assessment_requested:
    state: { claim: = event.aggregate_id, number: = event.payload.number, urgent: = event.payload.urgent, round: 1, observation: "", outcome: open }
    work: { name: note, command: claim.note_round, id: = event.aggregate_id, payload: { round: 1 } }

  note.accepted:
    work:
      name: think
      effect: llm
      payload:
        kind: think
        claim: = state.claim
        urgent: = state.urgent
        assessment: = state.number
        round: = state.round
        observation: = state.observation
  note.refused: { complete: true }

  think.succeeded:
    - when: has(event.payload.estimate)
      set: { outcome: assessed }
      work: { name: finish, command: claim.record_assessment, id: = state.claim, payload: { estimate: = event.payload.estimate } }
    - when: state.round >= rounds_max
      set: { outcome: failed }
      work: { command: claim.give_up, id: = state.claim, payload: { reason: too many rounds } }
    # An answer without an estimate or a tool blocks this instance, until an operator decides.
    - work: { name: use, effect: tool, payload: { tool: = event.payload.tool, claim: = state.claim } }
  think.failed:
    set: { outcome: failed }
    work: { command: claim.give_up, id: = state.claim, payload: { reason: the model failed } }

  use.succeeded:
    set:
      round: = state.round + 1
      observation: "= event.body_lost ? 'the answer is too large, or not text' : event.payload.text"
    work: { name: note, command: claim.note_round, id: = state.claim, payload: { round: = state.round + 1 } }
  use.failed:
    set: { round: = state.round + 1, observation: the tool failed }
    work: { name: note, command: claim.note_round, id: = state.claim, payload: { round: = state.round + 1 } }

  finish.accepted, finish.refused, give_up.accepted, give_up.refused: { complete: true }
  claim.withdrawn, claim.erased: { compensate: true }
