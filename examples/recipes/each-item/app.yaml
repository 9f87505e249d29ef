app: each_item
