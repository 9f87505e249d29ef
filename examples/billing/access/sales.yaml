# Starts and ends subscriptions. Only sagas and the provider's webhooks change invoices.
role: sales
commands:
  subscription.subscribe: {}
  subscription.cancel: {}
views:
  invoices: {}
