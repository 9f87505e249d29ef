apiVersion: 1
providers:
  - { name: cloudlysis, type: file, options: { path: /etc/grafana/dashboards } }
