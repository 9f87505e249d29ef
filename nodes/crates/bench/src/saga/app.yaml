app: bench
