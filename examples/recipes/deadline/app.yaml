app: deadline
