app: changed_event
