{{- /* For the Prometheus Operator and Grafana; the files are in monitoring/. */}}
{{- $name := include "lictor.fullname" . }}
{{- $ns := .Release.Namespace }}
{{- $inject := .Values.connectInject }}
{{- with .Values.monitoring }}
{{- if .monitors }}
{{- if and .serverToken.secretName (include "lictor.on" (list $ $.Values.server.enabled)) }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}-server
  namespace: {{ $ns }}
  labels: {{- include "lictor.labelsWith" (list $ "server" .labels) | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "lictor.selector" (list $ "server") | nindent 6 }}
  endpoints:
    - port: https
      scheme: https
      path: /v1/agent/metrics
      params: {format: [prometheus]}
      tlsConfig:
        ca: {configMap: {name: lictor-roots, key: roots.pem}}
        serverName: {{ include "lictor.serverName" $ }}
      authorization:
        credentials: {name: {{ .serverToken.secretName }}, key: {{ .serverToken.secretKey | default "token" }}}
---
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-operator
  namespace: {{ $ns }}
  labels: {{- include "lictor.labelsWith" (list $ "operator" .labels) | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "lictor.selector" (list $ "operator") | nindent 6 }}
  podMetricsEndpoints:
    - {port: health, path: /metrics}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-sidecars
  namespace: {{ $ns }}
  labels: {{- include "lictor.labelsWith" (list $ "workloads" .labels) | nindent 4 }}
spec:
  namespaceSelector: {any: true}
  selector:
    matchExpressions:
      - {key: lictor.dev/connect-inject-status, operator: In, values: [injected, gateway]}
  podMetricsEndpoints:
    - {port: prometheus, path: {{ $inject.metrics.defaultPrometheusScrapePath }}}
{{- end }}
{{- if .rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ $ns }}
  labels: {{- include "lictor.labelsWith" (list $ "server" .labels) | nindent 4 }}
spec:
  groups: {{- $.Files.Get "monitoring/rules.yaml" | replace "SERVERS" (printf "%s-server" $name) | fromYamlArray | toYaml | nindent 4 }}
{{- end }}
{{- if .dashboards }}
{{- range $path, $_ := $.Files.Glob "monitoring/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard-{{ base $path | trimSuffix ".json" }}
  namespace: {{ $ns }}
  labels: {{- include "lictor.labelsWith" (list $ "server" $.Values.monitoring.labels) | nindent 4 }}
data:
  lictor-{{ base $path }}: |
    {{- $.Files.Get $path | trim | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}
