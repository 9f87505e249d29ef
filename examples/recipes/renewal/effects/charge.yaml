effect: charge
builtin: {}
