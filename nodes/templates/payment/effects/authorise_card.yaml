# The response is built in: the card `declined` is refused. For a real service, write `http` instead of `builtin`:
#
#   http:
#     method: POST
#     url: https://payments.example.com/authorisations
#     headers: { Authorization: "Bearer ${secret:payments_token}" }
#     body: { amount: = command.payload.amount, card: = command.payload.card }
#
# and add `egress: ["payments.example.com:443"]` to app.yaml.
effect: authorise_card
builtin:
  status: "= command.payload.card == 'declined' ? 402 : 200"
  body: { id: "= 'auth-' + command.payload.payment" }
