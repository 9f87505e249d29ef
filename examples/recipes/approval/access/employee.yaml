role: employee
commands: { expense.submit: {} }
