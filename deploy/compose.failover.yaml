# Adds failover to compose.yaml: three NATS servers, and two runners that share two partitions. See README.md.
#
# It is an installation of its own, because the data of a single NATS server cannot join a cluster.
name: cloudlysis-failover

x-nats: &nats
  image: nats:2.15.1-alpine@sha256:7ae34c25dfd6fe2e01c6483eabef20d796690fdcac6c4d94ca780a6cf9877fde
  command: [--config, /etc/nats/cluster.conf]
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped
  mem_limit: 2g
  stop_grace_period: 30s
  healthcheck: { test: [CMD, wget, -q, --spider, "http://127.0.0.1:8222/healthz"], interval: 10s, start_period: 1h }
  secrets:
    - { source: nats-passwords.conf, target: /etc/nats/nats-passwords.conf }
    - { source: nats-route.conf, target: /etc/nats/nats-route.conf }

services:
  nats:
    <<: *nats
    environment: { SERVER_NAME: nats }
    volumes: ["nats:/data", &cluster "./nats/cluster.conf:/etc/nats/cluster.conf:ro", &users "./nats/users.conf:/etc/nats/users.conf:ro"]
  nats-2:
    <<: *nats
    environment: { SERVER_NAME: nats-2 }
    volumes: ["nats-2:/data", *cluster, *users]
  nats-3:
    <<: *nats
    environment: { SERVER_NAME: nats-3 }
    volumes: ["nats-3:/data", *cluster, *users]

  aggregate:
    command: >-
      serve aggregate --config /run/secrets/aggregate.toml --admin-token-file /run/secrets/admin-token --bootstrap --replicas 3
      --events-gib 64 --workflow-gib 16

  runner:
    command: >-
      serve runner --config /run/secrets/runner.toml --admin-token-file /run/secrets/admin-token
      --gateway http://gateway:8080 --gateway-key-file /run/secrets/runner.key
      --journal stream --journal-gib 8 --bootstrap --partitions 2
    # Each container has a volume of its own, which is only a cache.
    volumes: [/data]
    deploy: { replicas: 2 }

volumes: { nats-2: {}, nats-3: {} }

secrets:
  nats-route.conf: { file: secrets/nats-route.conf }
