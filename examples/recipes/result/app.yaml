app: trips
types: strict
