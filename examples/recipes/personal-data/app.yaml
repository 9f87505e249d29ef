app: personal_data
