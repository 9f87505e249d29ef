app: renewal
types: strict
