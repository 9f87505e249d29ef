role: remover
jobs: [delete_file]
