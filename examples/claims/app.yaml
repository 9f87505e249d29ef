app: claims
types: strict

vars:
  # The file store, the agent's tools and the bank. The demo replaces this with the address of its mocks.
  services: services.example:80
  # A claim is assessed when no document has come for this long.
  quiet: 30s

egress: ["${var:services}"]
