# Its state, its events and its refusal have the address of the guest.
aggregate: guest
initial_state: { email: "" }
commands:
  arrive:
    events: [{ type: arrived, payload: = command.payload }]
  complain:
    refusal: { code: not_here, message: "= 'we will write to ' + state.email" }
  forget:
    erase: true
events:
  arrived: { set: { email: = event.payload.email } }
