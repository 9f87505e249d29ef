app: debounce
types: strict
