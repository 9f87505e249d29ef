{{- $release := .Release.Name }}
{{- $forClients := dict }}
{{- $replicas := .Values.all.replicas }}
{{- if kindIs "invalid" $replicas }}
{{- /* Each kind of installation has its own files. So earlier values, which never have this default, keep their meaning. */}}
{{- $files := lookup "v1" "Secret" .Release.Namespace .Values.secret | dig "data" dict }}
{{- $replicas = and (hasKey $files "cloudlysis.toml") (not (hasKey $files "runner.toml")) | ternary 3 0 }}
{{- end }}
{{- if $replicas }}
{{- if .Values.webhookSecrets }}
{{- fail "webhookSecrets: with `all`, put the keys of webhooks into the Secret of `effectSecrets`" }}
{{- end }}
{{- $args := list "--secrets-dir=/run/secrets" (printf "--partitions=%d" (int .Values.all.partitions)) (printf "--journal-gib=%d" (int .Values.all.journalGib)) }}
{{- with .Values.streams }}
{{- $args = concat $args (list (printf "--replicas=%d" (int .replicas)) (printf "--events-gib=%d" (int .eventsGib)) (printf "--workflow-gib=%d" (int .workflowGib))) }}
{{- end }}
{{- $fullName := include "cloudlysis.statefulSetName" (dict "root" $ "name" "all") }}
{{- $forClients = dict "root" $ "kind" "all" "name" "all" "fullName" $fullName "hasData" true "replicas" $replicas "args" $args "files" (list "grants.yaml") }}
---
{{ include "cloudlysis.owner" $forClients }}
{{- else }}
{{- if and (gt (int .Values.partitions) 1) (eq .Values.placement "all") }}
{{- fail "placement: with several partitions, use `bucket` or a list such as `acme=0,globex=1`" }}
{{- end }}
{{- $journal := list }}
{{- with .Values.runner }}
{{- if eq (.journal | default "local") "stream" }}
{{- $journal = list "--journal=stream" (printf "--journal-gib=%d" (int .journalGib)) (printf "--partitions=%d" (int .partitions)) }}
{{- if $.Values.streams.bootstrap }}
{{- $journal = append $journal "--bootstrap" }}
{{- end }}
{{- else if or (gt (int .replicas) 1) (gt (int .partitions) 1) }}
{{- fail "runner.journal: several replicas or partitions of the runners need `stream`" }}
{{- end }}
{{- end }}
{{- $runners := list }}
{{- $projections := list }}

{{- range $partition := until (int .Values.partitions) }}
{{- $args := list (printf "--partition=%d" $partition) (printf "--placement=%s" $.Values.placement) }}
{{- $name := printf "runner-%d" $partition }}
{{- $fullName := include "cloudlysis.statefulSetName" (dict "root" $ "name" $name) }}
{{- $runners = append $runners (printf "http://%s:8080" $fullName) }}
{{- $gateway := list (printf "--gateway=http://%s-gateways:8080" $release) "--gateway-key-file=/etc/cloudlysis/runner.key" }}
---
{{ include "cloudlysis.owner" (dict "root" $ "kind" "runner" "name" $name "fullName" $fullName "hasData" true "replicas" $.Values.runner.replicas "args" (concat $args $gateway $journal) "files" (list "runner.key")) }}

{{- range $replica := until (int $.Values.projection.replicas) }}
{{- $name := printf "projection-%d" $partition }}
{{- $own := $args }}
{{- if $replica }}
{{- $name = printf "%s-r%d" $name $replica }}
{{- $own = append $args (printf "--replica=r%d" $replica) }}
{{- end }}
{{- $fullName := include "cloudlysis.statefulSetName" (dict "root" $ "name" $name) }}
{{- $projections = append $projections (printf "http://%s:8080" $fullName) }}
---
{{ include "cloudlysis.owner" (dict "root" $ "kind" "projection" "name" $name "fullName" $fullName "hasData" true "args" $own) }}
{{- end }}
{{- end }}

{{- $args := list }}
{{- with .Values.streams }}
{{- if .bootstrap }}
{{- $args = list "--bootstrap" (printf "--replicas=%d" (int .replicas)) (printf "--events-gib=%d" (int .eventsGib)) (printf "--workflow-gib=%d" (int .workflowGib)) }}
{{- end }}
{{- end }}
---
{{ include "cloudlysis.deployment" (dict "root" $ "kind" "aggregate" "name" "aggregate" "args" $args) }}

{{- $args := list "--access=/etc/cloudlysis/grants.yaml" (printf "--aggregate=http://%s-aggregate:8080" $release) (printf "--projection=%s" (join "," $projections)) (printf "--runner=%s" (join "," $runners)) }}
{{- $forClients = dict "root" $ "kind" "gateway" "name" "gateway" "service" "gateways" "args" $args "files" (list "grants.yaml") }}
---
{{ include "cloudlysis.deployment" $forClients }}
{{- end }}
---
# For clients and an Ingress.
apiVersion: v1
kind: Service
metadata:
  name: {{ $release }}
spec:
  selector: {{- include "cloudlysis.labels" $forClients | nindent 4 }}
  ports: [{ name: http, port: 8080 }]

{{- if .Values.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $release }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: { app.kubernetes.io/name: cloudlysis, app.kubernetes.io/instance: {{ $release }} }
  podMetricsEndpoints:
    - port: http
      authorization: { credentials: { name: {{ .Values.secret }}, key: prometheus.key } }
{{- end }}

{{- range .Values.extraObjects }}
---
{{ tpl (toYaml .) $ }}
{{- end }}
