app: approval
types: strict
