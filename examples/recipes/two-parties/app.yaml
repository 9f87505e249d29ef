app: two_parties
types: strict
