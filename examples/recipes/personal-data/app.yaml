app: personal_data
types: strict
