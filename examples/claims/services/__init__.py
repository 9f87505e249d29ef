"""The worker, the mocks and the demo."""
