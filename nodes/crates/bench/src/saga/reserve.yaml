effect: reserve
builtin: { body: { id: "= 'reserve-' + command.command_id" } }
