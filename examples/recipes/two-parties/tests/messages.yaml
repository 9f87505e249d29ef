- test: only the sender and the recipient see a message
  steps:
    - { command: message.send, id: m-1, payload: { sender: ann, recipient: bob, text: Hello } }
    - wait: 1m
    - command: message.send
      id: m-2
      payload: { sender: bob, recipient: cho, text: Hello }
      then:
        queries:
          - { view: messages, as: { role: member, id: bob }, sort: -sent_at, ids: [m-2, m-1] }
          - { view: messages, as: { role: member, id: ann }, ids: [m-1] }
          - { view: messages, as: { role: member, id: eve }, ids: [] }
