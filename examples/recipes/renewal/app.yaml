app: renewal
