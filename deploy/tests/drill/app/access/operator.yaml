role: operator
commands: { customer.*: {}, order.*: {} }
signals: { fulfil.*: {} }
views: { customers: {}, orders: {} }
jobs: [render]
admin: [read, inspect, repair, manage, erase]
