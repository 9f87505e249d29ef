app: shop
types: strict
