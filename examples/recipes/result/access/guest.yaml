role: guest
commands: { trip.*: {} }
results: [journey]
