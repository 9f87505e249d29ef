app: included_name
types: strict
