# The image of the application. A digest is used before the tag.
image: { repository: cloudlysis-shop, tag: "0.3.0", digest: "", pullSecrets: [] }

# The Secret with the files of deploy/make-secrets.
secret: cloudlysis
# Optional: a Secret with the secrets of effects.
effectSecrets: ""
# The same for the keys of webhooks, which the gateways read.
webhookSecrets: ""

# The variables of app.yaml.
vars: {}

# Partitions with placed tenants. Each has `runner.replicas` runners, and `projection.replicas` projection nodes.
partitions: 1
# With several partitions: `bucket`, or a list such as `acme=0,globex=1`. Set it in a file, because `--set` splits at commas.
placement: all

# `bootstrap` creates missing streams. Turn it off after the first installation.
streams: { bootstrap: true, replicas: 3, eventsGib: 16, workflowGib: 4 }

# Use a class of local or block storage, not a network file system.
storageClass: ""

# `settings` are those of docs/reference/settings.md, such as `consumer.batch: 64`.
gateway:
  replicas: 2
  settings: {}
  resources: { requests: { cpu: 250m, memory: 128Mi }, limits: { memory: 1Gi } }
aggregate:
  replicas: 2
  settings: {}
  resources: { requests: { cpu: 250m, memory: 256Mi }, limits: { memory: 2Gi } }
projection:
  replicas: 1
  storage: 20Gi
  settings: {}
  resources: { requests: { cpu: 250m, memory: 256Mi }, limits: { memory: 2Gi } }
runner:
  # With `stream`, the replicas take over from each other, and share `runner.partitions`: see docs/operations/failover.md.
  journal: local
  replicas: 1
  partitions: 1
  journalGib: 4
  storage: 20Gi
  settings: {}
  resources: { requests: { cpu: 500m, memory: 256Mi }, limits: { memory: 2Gi } }

nodeSelector: {}
tolerations: []

# For the Prometheus Operator.
podMonitor: false

# More objects, such as an Ingress.
extraObjects: []
