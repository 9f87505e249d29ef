# Its id is the hash of an e-mail address.
aggregate: address
initial_state: { user: null }
commands:
  claim:
    - when: state.user != null
      refusal: { code: taken, message: another user has this address }
    - events: [{ type: claimed, payload: { user: = command.payload.user } }]
events:
  claimed: { set: { user: = event.payload.user } }
