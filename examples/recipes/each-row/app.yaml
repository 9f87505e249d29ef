app: each_row
types: strict
