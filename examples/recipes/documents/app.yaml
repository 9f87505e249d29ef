app: documents
