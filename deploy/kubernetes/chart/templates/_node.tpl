{{- define "cloudlysis.labels" -}}
app.kubernetes.io/name: cloudlysis
app.kubernetes.io/instance: {{ .root.Release.Name }}
app.kubernetes.io/component: {{ .name }}
{{- end }}

{{/* Callers keep their connections open, so they need the address of each pod. Operators must reach a halted node too. */}}
{{- define "cloudlysis.headless" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ .fullName | default (printf "%s-%s" .root.Release.Name (.service | default .name)) }}
spec:
  clusterIP: None
  publishNotReadyAddresses: {{ .hasData | default false }}
  selector: {{- include "cloudlysis.labels" . | nindent 4 }}
  ports: [{ name: http, port: 8080 }]
{{- end }}

{{/* The pod of a node. It needs `root`, `name`, `kind`, `args` and the `files` that it gets from the Secret. */}}
{{- define "cloudlysis.pod" -}}
{{- $values := .root.Values }}
{{- $own := get $values .kind }}
{{- $mountedSecrets := get (dict "all" $values.effectSecrets "runner" $values.effectSecrets "gateway" $values.webhookSecrets) .kind }}
{{- $config := eq .kind "all" | ternary "cloudlysis.toml" (printf "%s.toml" .kind) -}}
metadata:
  labels: {{- include "cloudlysis.labels" . | nindent 4 }}
spec:
  terminationGracePeriodSeconds: 45
  automountServiceAccountToken: {{ $own.mountServiceAccountToken | default false }}
  enableServiceLinks: false
  securityContext:
    { runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, seccompProfile: { type: RuntimeDefault } }
  {{- with $values.image.pullSecrets }}
  imagePullSecrets: {{ toJson . }}
  {{- end }}
  {{- with $values.nodeSelector }}
  nodeSelector: {{ toJson . }}
  {{- end }}
  {{- with $values.tolerations }}
  tolerations: {{ toJson . }}
  {{- end }}
  {{- if or (not .hasData) (gt (int .replicas) 1) }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: kubernetes.io/hostname
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {{- include "cloudlysis.labels" . | nindent 10 }}
  {{- end }}
  containers:
    - name: {{ .kind }}
      {{- if $own.image }}
      image: {{ quote $own.image }}
      {{- else }}
      image: "{{ $values.image.repository }}{{ if $values.image.digest }}@{{ $values.image.digest }}{{ else }}:{{ $values.image.tag }}{{ end }}"
      {{- end }}
      args:
        - serve
        - {{ .kind }}
        {{- if $values.app }}
        - {{ printf "--app=%s" $values.app | quote }}
        {{- end }}
        - --config=/etc/cloudlysis/{{ $config }}
        - --admin-token-file=/etc/cloudlysis/admin-token
        {{- if ne .kind "gateway" }}
        - --set=drain_deadline_ms=15000
        {{- end }}
        {{- range .args }}
        - {{ quote . }}
        {{- end }}
        {{- /* Helm would print a large number with an exponent. */}}
        {{- range $name, $value := $own.settings }}
        - {{ printf "--set=%s=%v" $name (kindIs "float64" $value | ternary (int64 $value) $value) | quote }}
        {{- end }}
        {{- range $name, $value := $values.vars }}
        - {{ printf "--var=%s=%s" $name (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
        {{- end }}
      ports: [{ name: http, containerPort: 8080 }]
      # /health fails for problems that a restart does not repair, so liveness only needs an answer.
      startupProbe: { exec: { command: [cloudlysis, health] }, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 150 }
      livenessProbe: { exec: { command: [cloudlysis, health] }, periodSeconds: 20, timeoutSeconds: 5 }
      readinessProbe: { httpGet: { path: /ready, port: http }, periodSeconds: 2, timeoutSeconds: 2 }
      resources: {{ toJson $own.resources }}
      securityContext: { readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
      volumeMounts:
        - { name: secrets, mountPath: /etc/cloudlysis, readOnly: true }
        {{- if ne .kind "gateway" }}
        - { name: data, mountPath: /data }
        {{- end }}
        {{- if $mountedSecrets }}
        - { name: effect-secrets, mountPath: /run/secrets, readOnly: true }
        {{- end }}
  volumes:
    - name: secrets
      secret:
        secretName: {{ $values.secret }}
        items:
          {{- range concat (list $config "admin-token") (.files | default list) }}
          - { key: {{ . }}, path: {{ . }} }
          {{- end }}
    {{- if eq .kind "aggregate" }}
    # Only a cache of the events.
    - { name: data, emptyDir: {} }
    {{- end }}
    {{- if $mountedSecrets }}
    - { name: effect-secrets, secret: { secretName: {{ $mountedSecrets }} } }
    {{- end }}
{{- end }}

{{- define "cloudlysis.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .root.Release.Name }}-{{ .name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "cloudlysis.labels" . | nindent 6 }}
{{- end }}

{{- define "cloudlysis.deployment" -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .root.Release.Name }}-{{ .name }}
spec:
  replicas: {{ (get .root.Values .kind).replicas }}
  # Callers find a new pod through DNS, which has caches. Until then they need an old one.
  minReadySeconds: 40
  strategy: { rollingUpdate: { maxUnavailable: 0 } }
  selector:
    matchLabels: {{- include "cloudlysis.labels" . | nindent 6 }}
  template: {{- include "cloudlysis.pod" . | nindent 4 }}
---
{{ include "cloudlysis.budget" . }}
---
{{ include "cloudlysis.headless" . }}
{{- end }}

{{/* A directory has one owner. A StatefulSet waits until the old pod is gone; `Parallel` lets it replace one that is not ready. */}}
{{- define "cloudlysis.owner" -}}
{{- include "cloudlysis.checkVolume" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .fullName }}
spec:
  replicas: {{ .replicas | default 1 }}
  podManagementPolicy: Parallel
  serviceName: {{ .fullName }}
  selector:
    matchLabels: {{- include "cloudlysis.labels" . | nindent 6 }}
  template: {{- include "cloudlysis.pod" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ (get .root.Values .kind).storage }} } }
        {{- with .root.Values.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
{{- if gt (int .replicas) 1 }}
---
{{ include "cloudlysis.budget" . }}
{{- end }}
---
{{ include "cloudlysis.headless" . }}
{{- end }}
