role: tester
commands: { note.*: {}, odd-names.*: {}, account.*: {}, task.*: {} }
signals: { printing.*: {}, review.*: {} }
views: { notes: {}, outcomes: {}, tasks: {} }
results: [review]
jobs: [render, watch]
