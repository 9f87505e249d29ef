app: unique_value
types: strict
