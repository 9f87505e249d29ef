# `.ci/clients` appends the key.
grants:
  - { key: tester, roles: [tester], tenants: all }
keys:
