app: gap_free_number
types: strict
