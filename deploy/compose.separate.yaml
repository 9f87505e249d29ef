# The example shop with separate nodes, on one machine. See README.md.
#
# `depends_on` gives the order in which they stop: each drains while those that it needs still run.
name: cloudlysis

x-hardened: &hardened
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  mem_limit: 2g

# Compose does not build it, because builds of several services with one tag can conflict.
x-image: &image
  image: ${APP_IMAGE:-cloudlysis-shop}

x-variables: &variables
  CLOUDLYSIS_VARS__SERVICES: http://services:7070
  CLOUDLYSIS_VARS__SERVICES_HOST: services:7070

x-node: &node
  <<: [*hardened, *image]
  environment: *variables
  # Longer than any drain.
  stop_grace_period: 45s
  healthcheck: { test: [CMD, cloudlysis, health], interval: 10s, timeout: 5s, start_period: 2m }

services:
  nats:
    <<: *hardened
    image: nats:2.15.1-alpine@sha256:7ae34c25dfd6fe2e01c6483eabef20d796690fdcac6c4d94ca780a6cf9877fde
    command: [--config, /etc/nats/server.conf]
    stop_grace_period: 30s
    # After a crash, the server checks all its files before it answers.
    healthcheck: { test: [CMD, wget, -q, --spider, "http://127.0.0.1:8222/healthz"], interval: 10s, start_period: 1h }
    volumes:
      - nats:/data
      - ./nats/server.conf:/etc/nats/server.conf:ro
      - ./nats/users.conf:/etc/nats/users.conf:ro
    secrets: [{ source: nats-passwords.conf, target: /etc/nats/nats-passwords.conf }]

  aggregate:
    <<: *node
    command: >-
      serve aggregate --config /run/secrets/aggregate.toml --admin-token-file /run/secrets/admin-token --bootstrap
      --events-gib 64 --workflow-gib 16
    depends_on: [nats]
    volumes: ["aggregate:/data"]
    secrets: [aggregate.toml, admin-token]

  projection:
    <<: *node
    command: serve projection --config /run/secrets/projection.toml --admin-token-file /run/secrets/admin-token
    depends_on: [nats]
    volumes: ["projection:/data"]
    secrets: [projection.toml, admin-token]

  runner:
    <<: *node
    command: >-
      serve runner --config /run/secrets/runner.toml --admin-token-file /run/secrets/admin-token
      --gateway http://gateway:8080 --gateway-key-file /run/secrets/runner.key
    depends_on: [gateway, services]
    volumes: ["runner:/data"]
    secrets: [runner.toml, admin-token, runner.key]

  gateway:
    <<: *node
    command: >-
      serve gateway --config /run/secrets/gateway.toml --admin-token-file /run/secrets/admin-token
      --access /run/grants/grants.yaml --set audit.stream=true
      --aggregate http://aggregate:8080 --projection http://projection:8080 --runner http://runner:8080
    depends_on: [aggregate, projection]
    # There is no TLS, so only this machine can connect.
    ports: ["127.0.0.1:8080:8080"]
    # A mounted file would keep its old content after an editor has replaced it, and so a revoked key would still work.
    volumes:
      - { type: bind, source: ./secrets/grants, target: /run/grants, read_only: true, bind: { create_host_path: false } }
    secrets: [gateway.toml, admin-token]

  services:
    <<: *hardened
    image: cloudlysis-shop-services
    build: { context: .., dockerfile: deploy/Dockerfile, target: shop-services }
    # It has no handler for SIGTERM.
    init: true
    volumes: ["services:/data"]

  # The command line, inside the network: docker compose run --rm tools doctor
  tools:
    <<: [*hardened, *image]
    profiles: [tools]
    restart: "no"
    healthcheck: { disable: true }
    env_file: [secrets/operator.env]
    environment: { CLOUDLYSIS_NODE: "http://gateway:8080", CLOUDLYSIS_TOKEN_FILE: /run/secrets/operator.key }
    volumes: ["backup:/backup", "runner:/data"]
    secrets: [operator.key, client.key, admin-token]

volumes: { nats: {}, aggregate: {}, projection: {}, runner: {}, services: {}, backup: {} }

secrets:
  admin-token: { file: secrets/admin-token }
  nats-passwords.conf: { file: secrets/nats-passwords.conf }
  aggregate.toml: { file: secrets/aggregate.toml }
  projection.toml: { file: secrets/projection.toml }
  runner.toml: { file: secrets/runner.toml }
  gateway.toml: { file: secrets/gateway.toml }
  runner.key: { file: secrets/runner.key }
  operator.key: { file: secrets/operator.key }
  client.key: { file: secrets/client.key }
