app: each_item
types: strict
