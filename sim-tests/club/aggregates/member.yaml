# A member of the club. Clients bill months and pay them. Sagas note what they have decided.
aggregate: member
define: { fee: 10 }
initial_state: { owed: 0 }

commands:
  bill:
    events:
      - for: { month: = command.payload.months }
        type: month_billed
        payload: { month: = month, contact: = command.payload.contact }
  pay:
    events: [{ type: dues_paid, payload: = command.payload }]
  note:
    events: [{ type: noted, payload: = command.payload }]
  # The program fails if the contact has no level. An operator then corrects the command.
  grade:
    events: [{ type: graded, payload: { level: = command.payload.contact.level } }]

events:
  month_billed: { set: { owed: = state.owed + fee } }
  dues_paid: { set: { owed: = state.owed - fee } }
  noted: { set: { last_note: = event.payload.what } }
  graded: { set: { level: = event.payload.level } }
