app: gap_free_number
