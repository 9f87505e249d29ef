# The response is built in: the card `declined` is refused. For a real service, write `http` instead of `builtin`:
#
#   http:
#     method: POST
#     url: https://payments.example.com/charges
#     headers: { Authorization: "Bearer ${secret:payments_token}" }
#     body: { order: = command.payload.order, cents: = command.payload.cents, card: = command.payload.card }
#
# and add `egress: ["payments.example.com:443"]` to app.yaml.
effect: charge_card
builtin:
  status: "= command.payload.card == 'declined' ? 402 : 200"
