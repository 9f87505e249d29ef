# The image of the application. A digest is used before the tag.
image: { repository: cloudlysis-shop, tag: "0.4.0", digest: "", pullSecrets: [] }

# The name of the application, if the image has no folder. The nodes then wait for `cloudlysis deploy`, and take no `vars`.
app: ""

# The Secret with the folder `node` of `cloudlysis setup`, which also writes values for this chart. For separate nodes: with the files of deploy/make-secrets.
secret: cloudlysis
# Optional: a Secret with the secrets of effects.
effectSecrets: ""
# The same for the gateways: the keys of webhooks, and files that the grants file names as /run/secrets/NAME.
webhookSecrets: ""

# The variables of app.yaml.
vars: {}

# The processes of `serve all`. With `replicas: 0`, the chart installs the separate nodes below instead.
all:
  # By default there are three, if the Secret is that of `setup`. `helm template` cannot read it, so set this for it.
  # replicas: 3
  partitions: 1
  journalGib: 4
  storage: 20Gi
  # It needs its own token if the cluster is an issuer: see docs/reference/access.md.
  mountServiceAccountToken: false
  settings: {}
  resources: { requests: { cpu: "1", memory: 512Mi }, limits: { memory: 4Gi } }

# For separate nodes: partitions with placed tenants. Each has `runner.replicas` runners, and `projection.replicas` projection nodes.
partitions: 1
# With several partitions: `bucket`, or a list such as `acme=0,globex=1`. Set it in a file, because `--set` splits at commas.
placement: all

# For separate nodes, `bootstrap` creates missing streams. Turn it off after the first installation.
streams: { bootstrap: true, replicas: 3, eventsGib: 16, workflowGib: 4 }

# Use a class of local or block storage, not a network file system.
storageClass: ""

# The names of StatefulSets are shortened to 52 characters, except those that already work. Only `helm install` and `helm upgrade`
# can see which do. With `helm template`, set this to keep the longer names, and so the volumes, of an existing installation.
keepLongNames: false

# `settings` are those of docs/reference/settings.md, such as `consumer.batch: 64`.
# An `image`, such as `shop:2`, replaces the one above for one kind of node: see docs/special/separate.md.
gateway:
  replicas: 2
  # The gateway needs its own token if the cluster is an issuer: see docs/reference/access.md.
  mountServiceAccountToken: false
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
  # With `stream`, the replicas take over from each other, and share `runner.partitions`: see docs/special/separate.md.
  journal: local
  replicas: 1
  partitions: 1
  journalGib: 4
  storage: 20Gi
  settings: {}
  resources: { requests: { cpu: 500m, memory: 256Mi }, limits: { memory: 2Gi } }

nodeSelector: {}
tolerations: []

# For the Prometheus Operator. It uses `prometheus.key` of the Secret, which `setup` writes if a role has `node.metrics`.
podMonitor: false

# More objects, such as an Ingress.
extraObjects: []
