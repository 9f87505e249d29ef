"""Mocks of the payment provider, the tax API and the customers."""
