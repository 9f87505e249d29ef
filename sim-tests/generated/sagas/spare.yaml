saga: spare
starts_on: [parent.started]
on_event: { parent.started: { complete: true } }
