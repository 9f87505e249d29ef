app: lasting_total
types: strict
