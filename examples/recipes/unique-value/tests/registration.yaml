- test: the second user with an address is refused, however it is spelled
  given: [{ command: user.register, id: u-1, payload: { email: info@example.com } }]
  command: user.register
  id: u-2
  payload: { email: Info@Example.com }
  then:
    refusal: { code: email_taken }
    state: { user/u-1: { status: active }, user/u-2: null }
