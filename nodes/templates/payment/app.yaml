app: payment
types: strict
