schedule: new_year
cron: "0 0 1 1 *"
tenants: all
command: { aggregate: hotel, id: ritz, name: set_price, payload: { cents: 9000 } }
