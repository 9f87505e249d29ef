"""The test of this example with real processes."""
