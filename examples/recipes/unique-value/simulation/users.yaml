simulation: users
clients:
  - command: user.register
    times: 5
    choose: { email: [a@example.com, A@example.com, b@example.com] }
    payload: { email: = email }
always:
  each address has one user: aggregates.user.filter(u, u.email.lower() == user.email.lower()).size() == 1
