# The application for the tests of both clients.
app: notes
