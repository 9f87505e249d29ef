role: tester
commands: { note.*: {}, odd-names.*: {} }
signals: { printing.*: {} }
views: { notes: {}, outcomes: {} }
jobs: [render, watch]
