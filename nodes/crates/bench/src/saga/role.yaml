role: shop
commands: { order.place: {} }
results: [order]
