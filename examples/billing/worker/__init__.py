"""The worker that renders invoices as PDF."""
