# It copies the address into its state, an item and a call. Its id is not that of the guest.
saga: visit
correlate: { guest.arrived: "'room-' + event.aggregate_id" }
starts_on: [guest.arrived]
searchable: [email]
on_event:
  guest.arrived:
    set: { email: = event.payload.email, floor: "= event.payload.fails ? 1 / (event.version - 1) : 1" }
    work:
      - name: greet
        item: = event.payload.email
        effect: { name: notify, payload: { host: healthy.example, inbox: guests, to: = event.payload.email } }
    timers: [{ name: departure, after: 2s }]
  departure.fired: { complete: true }
