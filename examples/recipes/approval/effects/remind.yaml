effect: remind
builtin: {}
