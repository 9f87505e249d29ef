app: trips
