app: business_days
types: strict
