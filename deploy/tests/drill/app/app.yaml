# The application of the drill. Its aggregates refuse nothing, so every command that should not exist leaves an event.
#
# order.placed -> read the customer's row -> child `collect` (charge, then the service's webhook) -> a number (reply)
#              -> child `paper` (job of a worker) -> wait for the signal `approve` -> ship -> notice (at most once)
#
# Without `approve` before the deadline, or with a declined card, the order is cancelled, and its charge is refunded.
app: drill
egress: ["192.0.2.254:7070"]
vars: { edition: "1" }
