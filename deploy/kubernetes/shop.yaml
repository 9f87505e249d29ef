---
# Source: cloudlysis/templates/nodes.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop-runner-0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: cloudlysis
      app.kubernetes.io/instance: shop
      app.kubernetes.io/component: runner-0
---
# Source: cloudlysis/templates/nodes.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop-aggregate
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: cloudlysis
      app.kubernetes.io/instance: shop
      app.kubernetes.io/component: aggregate
---
# Source: cloudlysis/templates/nodes.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop-gateway
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: cloudlysis
      app.kubernetes.io/instance: shop
      app.kubernetes.io/component: gateway
---
# Source: cloudlysis/templates/nodes.yaml
apiVersion: v1
kind: Service
metadata:
  name: shop-runner-0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: cloudlysis
    app.kubernetes.io/instance: shop
    app.kubernetes.io/component: runner-0
  ports: [{ name: http, port: 8080 }]
---
# Source: cloudlysis/templates/nodes.yaml
apiVersion: v1
kind: Service
metadata:
  name: shop-projection-0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: cloudlysis
    app.kubernetes.io/instance: shop
    app.kubernetes.io/component: projection-0
  ports: [{ name: http, port: 8080 }]
---
# Source: cloudlysis/templates/nodes.yaml
apiVersion: v1
kind: Service
metadata:
  name: shop-aggregate
spec:
  clusterIP: None
  publishNotReadyAddresses: false
  selector:
    app.kubernetes.io/name: cloudlysis
    app.kubernetes.io/instance: shop
    app.kubernetes.io/component: aggregate
  ports: [{ name: http, port: 8080 }]
---
# Source: cloudlysis/templates/nodes.yaml
apiVersion: v1
kind: Service
metadata:
  name: shop-gateways
spec:
  clusterIP: None
  publishNotReadyAddresses: false
  selector:
    app.kubernetes.io/name: cloudlysis
    app.kubernetes.io/instance: shop
    app.kubernetes.io/component: gateway
  ports: [{ name: http, port: 8080 }]
---
# Source: cloudlysis/templates/nodes.yaml
# For clients and an Ingress.
apiVersion: v1
kind: Service
metadata:
  name: shop
spec:
  selector:
    app.kubernetes.io/name: cloudlysis
    app.kubernetes.io/instance: shop
    app.kubernetes.io/component: gateway
  ports: [{ name: http, port: 8080 }]
---
# Source: cloudlysis/templates/nodes.yaml
apiVersion: v1
kind: Service
metadata:
  name: services
spec:
  ports:
  - port: 7070
  selector:
    app.kubernetes.io/name: shop-services

---
# Source: cloudlysis/templates/nodes.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop-aggregate
spec:
  replicas: 2
  # Callers find a new pod through DNS, which has caches. Until then they need an old one.
  minReadySeconds: 40
  strategy: { rollingUpdate: { maxUnavailable: 0 } }
  selector:
    matchLabels:
      app.kubernetes.io/name: cloudlysis
      app.kubernetes.io/instance: shop
      app.kubernetes.io/component: aggregate
  template:
    metadata:
      labels:
        app.kubernetes.io/name: cloudlysis
        app.kubernetes.io/instance: shop
        app.kubernetes.io/component: aggregate
    spec:
      terminationGracePeriodSeconds: 45
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        { runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: cloudlysis
              app.kubernetes.io/instance: shop
              app.kubernetes.io/component: aggregate
      containers:
        - name: aggregate
          image: "cloudlysis-shop:0.3.0"
          args:
            - serve
            - aggregate
            - --config=/etc/cloudlysis/aggregate.toml
            - --admin-token-file=/etc/cloudlysis/admin-token
            - --set=drain_deadline_ms=15000
            - "--bootstrap"
            - "--replicas=3"
            - "--events-gib=16"
            - "--workflow-gib=4"
            - "--var=services=http://services:7070"
            - "--var=services_host=services:7070"
          ports: [{ name: http, containerPort: 8080 }]
          # /health fails for problems that a restart does not repair, so liveness only needs an answer.
          startupProbe: { exec: { command: [cloudlysis, health] }, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 150 }
          livenessProbe: { exec: { command: [cloudlysis, health] }, periodSeconds: 20, timeoutSeconds: 5 }
          readinessProbe: { httpGet: { path: /ready, port: http }, periodSeconds: 2, timeoutSeconds: 2 }
          resources: {"limits":{"memory":"2Gi"},"requests":{"cpu":"250m","memory":"256Mi"}}
          securityContext: { readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: secrets, mountPath: /etc/cloudlysis, readOnly: true }
            - { name: data, mountPath: /data }
      volumes:
        - name: secrets
          secret:
            secretName: cloudlysis
            items:
              - { key: aggregate.toml, path: aggregate.toml }
              - { key: admin-token, path: admin-token }
        # Only a cache of the events.
        - { name: data, emptyDir: {} }
---
# Source: cloudlysis/templates/nodes.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop-gateway
spec:
  replicas: 2
  # Callers find a new pod through DNS, which has caches. Until then they need an old one.
  minReadySeconds: 40
  strategy: { rollingUpdate: { maxUnavailable: 0 } }
  selector:
    matchLabels:
      app.kubernetes.io/name: cloudlysis
      app.kubernetes.io/instance: shop
      app.kubernetes.io/component: gateway
  template:
    metadata:
      labels:
        app.kubernetes.io/name: cloudlysis
        app.kubernetes.io/instance: shop
        app.kubernetes.io/component: gateway
    spec:
      terminationGracePeriodSeconds: 45
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        { runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: cloudlysis
              app.kubernetes.io/instance: shop
              app.kubernetes.io/component: gateway
      containers:
        - name: gateway
          image: "cloudlysis-shop:0.3.0"
          args:
            - serve
            - gateway
            - --config=/etc/cloudlysis/gateway.toml
            - --admin-token-file=/etc/cloudlysis/admin-token
            - "--access=/etc/cloudlysis/grants.yaml"
            - "--aggregate=http://shop-aggregate:8080"
            - "--projection=http://shop-projection-0:8080"
            - "--runner=http://shop-runner-0:8080"
            - "--var=services=http://services:7070"
            - "--var=services_host=services:7070"
          ports: [{ name: http, containerPort: 8080 }]
          # /health fails for problems that a restart does not repair, so liveness only needs an answer.
          startupProbe: { exec: { command: [cloudlysis, health] }, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 150 }
          livenessProbe: { exec: { command: [cloudlysis, health] }, periodSeconds: 20, timeoutSeconds: 5 }
          readinessProbe: { httpGet: { path: /ready, port: http }, periodSeconds: 2, timeoutSeconds: 2 }
          resources: {"limits":{"memory":"1Gi"},"requests":{"cpu":"250m","memory":"128Mi"}}
          securityContext: { readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: secrets, mountPath: /etc/cloudlysis, readOnly: true }
      volumes:
        - name: secrets
          secret:
            secretName: cloudlysis
            items:
              - { key: gateway.toml, path: gateway.toml }
              - { key: admin-token, path: admin-token }
              - { key: grants.yaml, path: grants.yaml }
---
# Source: cloudlysis/templates/nodes.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: services
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: shop-services
  template:
    metadata:
      labels:
        app.kubernetes.io/name: shop-services
    spec:
      containers:
      - image: 'cloudlysis-shop-services:0.3.0'
        name: services
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
        volumeMounts:
        - mountPath: /data
          name: data
      securityContext:
        fsGroup: 65532
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      volumes:
      - emptyDir: {}
        name: data
---
# Source: cloudlysis/templates/nodes.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shop-runner-0
spec:
  replicas: 2
  podManagementPolicy: Parallel
  serviceName: shop-runner-0
  selector:
    matchLabels:
      app.kubernetes.io/name: cloudlysis
      app.kubernetes.io/instance: shop
      app.kubernetes.io/component: runner-0
  template:
    metadata:
      labels:
        app.kubernetes.io/name: cloudlysis
        app.kubernetes.io/instance: shop
        app.kubernetes.io/component: runner-0
    spec:
      terminationGracePeriodSeconds: 45
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        { runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: cloudlysis
              app.kubernetes.io/instance: shop
              app.kubernetes.io/component: runner-0
      containers:
        - name: runner
          image: "cloudlysis-shop:0.3.0"
          args:
            - serve
            - runner
            - --config=/etc/cloudlysis/runner.toml
            - --admin-token-file=/etc/cloudlysis/admin-token
            - --set=drain_deadline_ms=15000
            - "--partition=0"
            - "--placement=all"
            - "--gateway=http://shop-gateways:8080"
            - "--gateway-key-file=/etc/cloudlysis/runner.key"
            - "--journal=stream"
            - "--journal-gib=4"
            - "--partitions=2"
            - "--bootstrap"
            - "--var=services=http://services:7070"
            - "--var=services_host=services:7070"
          ports: [{ name: http, containerPort: 8080 }]
          # /health fails for problems that a restart does not repair, so liveness only needs an answer.
          startupProbe: { exec: { command: [cloudlysis, health] }, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 150 }
          livenessProbe: { exec: { command: [cloudlysis, health] }, periodSeconds: 20, timeoutSeconds: 5 }
          readinessProbe: { httpGet: { path: /ready, port: http }, periodSeconds: 2, timeoutSeconds: 2 }
          resources: {"limits":{"memory":"2Gi"},"requests":{"cpu":"500m","memory":"256Mi"}}
          securityContext: { readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: secrets, mountPath: /etc/cloudlysis, readOnly: true }
            - { name: data, mountPath: /data }
      volumes:
        - name: secrets
          secret:
            secretName: cloudlysis
            items:
              - { key: runner.toml, path: runner.toml }
              - { key: admin-token, path: admin-token }
              - { key: runner.key, path: runner.key }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 20Gi } }
---
# Source: cloudlysis/templates/nodes.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shop-projection-0
spec:
  replicas: 1
  podManagementPolicy: Parallel
  serviceName: shop-projection-0
  selector:
    matchLabels:
      app.kubernetes.io/name: cloudlysis
      app.kubernetes.io/instance: shop
      app.kubernetes.io/component: projection-0
  template:
    metadata:
      labels:
        app.kubernetes.io/name: cloudlysis
        app.kubernetes.io/instance: shop
        app.kubernetes.io/component: projection-0
    spec:
      terminationGracePeriodSeconds: 45
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        { runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: projection
          image: "cloudlysis-shop:0.3.0"
          args:
            - serve
            - projection
            - --config=/etc/cloudlysis/projection.toml
            - --admin-token-file=/etc/cloudlysis/admin-token
            - --set=drain_deadline_ms=15000
            - "--partition=0"
            - "--placement=all"
            - "--var=services=http://services:7070"
            - "--var=services_host=services:7070"
          ports: [{ name: http, containerPort: 8080 }]
          # /health fails for problems that a restart does not repair, so liveness only needs an answer.
          startupProbe: { exec: { command: [cloudlysis, health] }, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 150 }
          livenessProbe: { exec: { command: [cloudlysis, health] }, periodSeconds: 20, timeoutSeconds: 5 }
          readinessProbe: { httpGet: { path: /ready, port: http }, periodSeconds: 2, timeoutSeconds: 2 }
          resources: {"limits":{"memory":"2Gi"},"requests":{"cpu":"250m","memory":"256Mi"}}
          securityContext: { readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: secrets, mountPath: /etc/cloudlysis, readOnly: true }
            - { name: data, mountPath: /data }
      volumes:
        - name: secrets
          secret:
            secretName: cloudlysis
            items:
              - { key: projection.toml, path: projection.toml }
              - { key: admin-token, path: admin-token }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 20Gi } }
