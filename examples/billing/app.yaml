app: billing

vars:
  mocks_host: 127.0.0.1:7071
  # Where the worker takes its jobs, and where the mock of the payment provider sends its webhooks.
  gateway: http://127.0.0.1:8080
  # How long to wait for a webhook before the provider is asked.
  patience: 1h

egress:
  - ${var:mocks_host}
  - public:https # The addresses of customers.

dev:
  services:
    - name: mocks-and-worker
      command: [examples/billing/services.sh, "${var:mocks_host}", "${var:gateway}"]
      ready: http://${var:mocks_host}/health
