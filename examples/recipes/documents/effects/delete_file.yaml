effect: delete_file
worker: {}
