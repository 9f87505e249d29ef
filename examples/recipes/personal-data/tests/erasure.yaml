- test: a closed account is erased after 30 days
  given:
    - { command: customer.register, id: anna, payload: { email: anna@example.com, city: Graz } }
    - { command: customer.close, id: anna }
  steps:
    - wait: 29d
      then: { views: { customers/anna: { email: anna@example.com } } }
    - wait: 1d
      then:
        events: [{ event: customer.erased, id: anna }]
        views: { customers/anna: null, cities/Graz: null }
    - command: customer.reopen
      id: anna
      then: { refusal: { code: aggregate_erased } }

- test: an account that is opened again stays until 30 days after its next end
  given:
    - { command: customer.register, id: anna, payload: { email: anna@example.com, city: Graz } }
    - { command: customer.close, id: anna }
    - { command: customer.reopen, id: anna }
  steps:
    - wait: 31d
    - { command: customer.close, id: anna }
    - wait: 20d
    - { command: customer.reopen, id: anna }
    - { command: customer.close, id: anna }
    - wait: 29d
      then: { state: { customer/anna: { status: closed } } }
    - wait: 1d
      then: { events: [{ event: customer.erased, id: anna }] }

- test: an erasure by an operator ends the reminder
  given: [{ command: customer.register, id: anna, payload: { email: anna@example.com, city: Graz } }]
  steps:
    - event: customer.erased
      id: anna
      then:
        views: { customers/anna: null }
        sagas: { reminder/anna: { status: completed } }
