app: unique_value
