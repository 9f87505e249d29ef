simulation: invoices
clients: [{ command: invoice.issue, times: 6 }]
eventually:
  no number is missing or repeated: views.invoices.map(row, row.number - 1).sort() == lists.range(aggregates.invoice.size())
