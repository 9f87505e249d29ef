simulation: customers
clients:
  - command: customer.register
    times: 4
    payload: { email: anna@example.com, city: Graz }
    then:
      - { command: customer.close }
      - { command: customer.reopen }
eventually:
  only customers that are not erased have a row: views.customers.map(row, row.id).sort() == aggregates.customer.map(c, c.id).sort()
  the cities count only them: views.cities.map(row, row.registered).sum() == size(aggregates.customer)
  no closed account is left: customer.status != 'closed'
