global:
  scrape_interval: 15s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: cloudlysis
    authorization: { credentials_file: /run/secrets/monitor.key }
    static_configs:
      - targets: ["cloudlysis:8080"]
