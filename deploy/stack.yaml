# The example shop on Docker Swarm: three NATS servers, and three equal processes. See README.md.
#
# A volume stays on its machine. So each NATS server is bound to a label of one machine. A process can build its volume again from NATS.
version: "3.8"

x-hardened: &hardened
  read_only: true
  cap_drop: [ALL]
  networks: [nodes]
  # Longer than any drain.
  stop_grace_period: 45s

# A directory has one owner: the old task ends first. A failed update pauses, because an earlier release may not read the data.
x-owner: &owner
  replicas: 1
  endpoint_mode: dnsrr
  update_config: { order: stop-first, failure_action: pause }
  rollback_config: { order: stop-first }
  resources: { limits: { memory: 2G }, reservations: { memory: 256M } }

x-nats: &nats
  <<: *hardened
  image: nats:2.15.1-alpine@sha256:7ae34c25dfd6fe2e01c6483eabef20d796690fdcac6c4d94ca780a6cf9877fde
  command: [--config, /run/secrets/nats.conf]
  healthcheck:
    # The full check needs the other servers.
    test: [CMD, wget, -q, --spider, "http://127.0.0.1:8222/healthz?js-enabled-only=true"]
    interval: 5s
    # After a crash, the server checks all its files before it answers. Swarm would kill it during that time.
    start_period: 1h

services:
  nats-1:
    <<: *nats
    secrets: [{ source: nats-1.conf, target: nats.conf }]
    volumes: ["nats-1:/data"]
    deploy: { <<: *owner, placement: { constraints: [node.labels.cloudlysis.nats-1 == true] } }
  nats-2:
    <<: *nats
    secrets: [{ source: nats-2.conf, target: nats.conf }]
    volumes: ["nats-2:/data"]
    deploy: { <<: *owner, placement: { constraints: [node.labels.cloudlysis.nats-2 == true] } }
  nats-3:
    <<: *nats
    secrets: [{ source: nats-3.conf, target: nats.conf }]
    volumes: ["nats-3:/data"]
    deploy: { <<: *owner, placement: { constraints: [node.labels.cloudlysis.nats-3 == true] } }

  cloudlysis:
    <<: *hardened
    image: ${APP_IMAGE:?the image of Cloudlysis}
    command: serve all --config /run/secrets/cloudlysis.toml --app shop --secrets-dir /run/secrets --backup-to /backup
    environment:
      SERVE_DRAIN_DEADLINE_MS: 15000
    healthcheck: { test: [CMD, cloudlysis, health], interval: 5s, timeout: 5s, start_period: 2m }
    # Put a proxy with TLS in front of this port.
    ports: ["8080:8080"]
    volumes: ["data:/data", "backup:/backup"]
    secrets: [cloudlysis.toml, admin-token, grants.yaml]
    deploy:
      <<: *owner
      replicas: 3
      endpoint_mode: vip
      # Two tasks on one machine would share the volume.
      placement: { max_replicas_per_node: 1 }
      # The health check does not wait until a new task has caught up.
      update_config: { order: stop-first, delay: 1m, failure_action: pause }

  services:
    <<: *hardened
    image: ${SERVICES_IMAGE:?the image of the services of the shop}
    init: true
    volumes: ["services:/data"]
    deploy: { <<: *owner, placement: { constraints: [node.labels.cloudlysis.nats-1 == true] } }

networks:
  # `docker run --network cloudlysis_nodes` can join it, for the command line.
  nodes: { driver: overlay, attachable: true, driver_opts: { encrypted: "" } }

volumes: { nats-1: {}, nats-2: {}, nats-3: {}, data: {}, backup: {}, services: {} }

# Swarm cannot change a secret. After you change its file, raise the number in its name. That restarts each service that has it, so
# change only one NATS server in a deployment.
secrets:
  cloudlysis.toml: { name: cloudlysis-settings-1, file: secrets/node/cloudlysis.toml }
  admin-token: { name: cloudlysis-admin-token-1, file: secrets/node/admin-token }
  grants.yaml: { name: cloudlysis-grants-1, file: secrets/node/grants.yaml }
  nats-1.conf: { name: cloudlysis-nats-1-1, file: secrets/nats/nats-1.conf }
  nats-2.conf: { name: cloudlysis-nats-2-1, file: secrets/nats/nats-2.conf }
  nats-3.conf: { name: cloudlysis-nats-3-1, file: secrets/nats/nats-3.conf }
