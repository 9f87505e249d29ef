simulation: expenses
clients:
  - command: expense.submit
    then:
      - { signal: review.decide, payload: { status: approved }, within: 8d, chance: 0.6 }
      - { signal: review.decide, payload: { status: rejected }, within: 8d, chance: 0.6 }
eventually:
  every expense is closed: expense.status != 'submitted'
