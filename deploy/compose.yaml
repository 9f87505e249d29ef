# The example shop on one machine: one process, with the built-in NATS server. See README.md.
name: shop

x-hardened: &hardened
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  mem_limit: 2g

# Compose does not build it, because builds of several services with one tag can conflict.
x-image: &image
  image: ${APP_IMAGE:-cloudlysis}

services:
  cloudlysis:
    <<: [*hardened, *image]
    command: serve all --config /run/node/cloudlysis.toml --app shop --backup-to /backup
    # Compose then stops the services only after the drain.
    depends_on: [services]
    # Longer than any drain.
    stop_grace_period: 45s
    # After a crash, the NATS server checks its files before the process responds.
    healthcheck: { test: [CMD, cloudlysis, health], interval: 10s, timeout: 5s, start_period: 1h }
    # There is no TLS, so only this machine can connect.
    ports: ["127.0.0.1:8080:8080"]
    volumes:
      - data:/data
      - backup:/backup
      # A mounted file would keep its old content after an editor has replaced it, and so a revoked key would still work.
      - { type: bind, source: ./secrets/node, target: /run/node, read_only: true, bind: { create_host_path: false } }

  services:
    <<: *hardened
    image: cloudlysis-shop-services
    build: { context: .., dockerfile: deploy/Dockerfile, target: shop-services }
    # It has no handler for SIGTERM.
    init: true
    volumes: ["services:/data"]

  # The command line, beside the process and with the rights of an operator: docker compose run --rm tools doctor
  tools:
    <<: [*hardened, *image]
    profiles: [tools]
    restart: "no"
    healthcheck: { disable: true }
    network_mode: service:cloudlysis
    env_file: [secrets/operator.env]
    volumes: ["backup:/backup"]
    secrets: [admin-token]

  # Deploys the folder of the application: docker compose run --rm deploy
  deploy:
    <<: [*hardened, *image]
    profiles: [tools]
    restart: "no"
    healthcheck: { disable: true }
    network_mode: service:cloudlysis
    command: deploy /app --token-file /run/secrets/deployer.key --var services=http://services:7070 --var services_host=services:7070
    volumes: ["${APP_DIR:-../examples/shop}:/app:ro"]
    secrets: [deployer.key]

  prometheus:
    <<: *hardened
    profiles: [observe]
    image: prom/prometheus:v3.5.0@sha256:63805ebb8d2b3920190daf1cb14a60871b16fd38bed42b857a3182bc621f4996
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - prometheus:/prometheus
      - ./observe/prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ./alerts.yaml:/etc/prometheus/alerts.yaml:ro
    secrets: [monitor.key]

  grafana:
    <<: *hardened
    profiles: [observe]
    image: grafana/grafana:12.2.0@sha256:74144189b38447facf737dfd0f3906e42e0776212bf575dc3334c3609183adf7
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
    tmpfs: [/tmp]
    volumes:
      - grafana:/var/lib/grafana
      - ./observe/grafana-datasources.yaml:/etc/grafana/provisioning/datasources/cloudlysis.yaml:ro
      - ./observe/grafana-dashboards.yaml:/etc/grafana/provisioning/dashboards/cloudlysis.yaml:ro
      - ./dashboards:/etc/grafana/dashboards:ro

volumes: { data: {}, backup: {}, services: {}, prometheus: {}, grafana: {} }

secrets:
  admin-token: { file: secrets/node/admin-token }
  deployer.key: { file: secrets/keys/deployer.key }
  monitor.key: { file: secrets/keys/monitor.key }
