global:
  scrape_interval: 15s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: cloudlysis
    static_configs:
      - targets: ["aggregate:8080", "projection:8080"]
    # There can be several runners.
    dns_sd_configs:
      - { names: [runner], type: A, port: 8080 }
  - job_name: cloudlysis-gateway
    authorization: { credentials_file: /run/secrets/prometheus.key }
    static_configs:
      - targets: ["gateway:8080"]
