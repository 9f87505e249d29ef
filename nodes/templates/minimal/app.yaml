app: minimal
types: strict
