---
# Source: cloudlysis/templates/nodes.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop-all
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: cloudlysis
      app.kubernetes.io/instance: shop
      app.kubernetes.io/component: all
---
# Source: cloudlysis/templates/nodes.yaml
apiVersion: v1
kind: Service
metadata:
  name: shop-all
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: cloudlysis
    app.kubernetes.io/instance: shop
    app.kubernetes.io/component: all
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
    app.kubernetes.io/component: all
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
      - image: 'cloudlysis-shop-services:0.4.0'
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
  name: shop-all
spec:
  replicas: 3
  podManagementPolicy: Parallel
  serviceName: shop-all
  selector:
    matchLabels:
      app.kubernetes.io/name: cloudlysis
      app.kubernetes.io/instance: shop
      app.kubernetes.io/component: all
  template:
    metadata:
      labels:
        app.kubernetes.io/name: cloudlysis
        app.kubernetes.io/instance: shop
        app.kubernetes.io/component: all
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
              app.kubernetes.io/component: all
      containers:
        - name: all
          image: "cloudlysis:0.4.0"
          args:
            - serve
            - all
            - "--app=shop"
            - --config=/etc/cloudlysis/cloudlysis.toml
            - --admin-token-file=/etc/cloudlysis/admin-token
            - --set=drain_deadline_ms=15000
            - "--secrets-dir=/run/secrets"
            - "--partitions=1"
            - "--journal-gib=4"
            - "--replicas=3"
            - "--events-gib=16"
            - "--workflow-gib=4"
          ports: [{ name: http, containerPort: 8080 }]
          # /health fails for problems that a restart does not repair, so liveness only needs an answer.
          startupProbe: { exec: { command: [cloudlysis, health] }, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 150 }
          livenessProbe: { exec: { command: [cloudlysis, health] }, periodSeconds: 20, timeoutSeconds: 5 }
          readinessProbe: { httpGet: { path: /ready, port: http }, periodSeconds: 2, timeoutSeconds: 2 }
          resources: {"limits":{"memory":"4Gi"},"requests":{"cpu":"1","memory":"512Mi"}}
          securityContext: { readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: secrets, mountPath: /etc/cloudlysis, readOnly: true }
            - { name: data, mountPath: /data }
      volumes:
        - name: secrets
          secret:
            secretName: cloudlysis
            items:
              - { key: cloudlysis.toml, path: cloudlysis.toml }
              - { key: admin-token, path: admin-token }
              - { key: grants.yaml, path: grants.yaml }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 20Gi } }
