app: deadline
types: strict
