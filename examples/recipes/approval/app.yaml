app: approval
