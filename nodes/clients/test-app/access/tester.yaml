role: tester
commands: { note.*: {}, odd-names.*: {}, account.*: {} }
signals: { printing.*: {}, review.*: {} }
views: { notes: {}, outcomes: {} }
results: [review]
jobs: [render, watch]
