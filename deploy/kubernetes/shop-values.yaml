# The values from which shop.yaml is made:
#
#   helm template shop chart --values shop-values.yaml > shop.yaml
app: shop
image: { repository: cloudlysis }
all: { replicas: 3 }
extraObjects:
  # The services of the example. They keep their ledger only while the pod exists.
  - apiVersion: apps/v1
    kind: Deployment
    metadata: { name: services }
    spec:
      selector: { matchLabels: { app.kubernetes.io/name: shop-services } }
      template:
        metadata: { labels: { app.kubernetes.io/name: shop-services } }
        spec:
          securityContext: { runAsNonRoot: true, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
          containers:
            - name: services
              image: "{{ .Values.image.repository }}-shop-services:{{ .Values.image.tag }}"
              securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
              volumeMounts: [{ name: data, mountPath: /data }]
          volumes: [{ name: data, emptyDir: {} }]
  - apiVersion: v1
    kind: Service
    metadata: { name: services }
    spec: { selector: { app.kubernetes.io/name: shop-services }, ports: [{ port: 7070 }] }
