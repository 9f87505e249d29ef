role: operator
admin: [read, inspect, erase, clock.advance]
