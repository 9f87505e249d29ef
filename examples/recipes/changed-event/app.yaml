app: changed_event
types: strict
