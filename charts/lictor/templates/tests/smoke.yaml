{{- if .Values.tests.enabled }}
{{- $name := printf "%s-test" (include "lictor.fullname" .) }}
{{- $labels := include "lictor.labels" (list . "test") }}
{{- $hook := "helm.sh/hook: test\nhelm.sh/hook-delete-policy: before-hook-creation,hook-succeeded" }}
{{- /* The first namespace whose pods are injected. */}}
{{- $inject := .Values.connectInject }}
{{- $namespace := first $inject.k8sAllowNamespaces | default "*" | replace "*" "default" }}
{{- $excluded := include "lictor.excludedNamespaces" . | fromYamlArray }}
{{- $injects := not (or (not $inject.enabled) (empty $inject.k8sAllowNamespaces) $inject.namespaceSelector (has $namespace $excluded)) }}
{{- if $injects }}
# A dry run needs the permission to create pods. `helm test` grants it only while the test runs.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
  annotations:
    {{- $hook | nindent 4 }}
    helm.sh/hook-weight: "-1"
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  labels: {{- $labels | nindent 4 }}
  annotations:
    {{- $hook | nindent 4 }}
    helm.sh/hook-weight: "-1"
rules:
  - {apiGroups: [""], resources: [pods], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  labels: {{- $labels | nindent 4 }}
  annotations:
    {{- $hook | nindent 4 }}
    helm.sh/hook-weight: "-1"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
---
{{- end }}
# Checks DNS lookups, catalog reads over HTTPS and sidecar injection. If a token is configured, it also checks the KV
# store.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
  annotations:
    {{- $hook | nindent 4 }}
    consul.hashicorp.com/connect-inject: "false"
spec:
  restartPolicy: Never
  {{- if $injects }}
  serviceAccountName: {{ $name }}
  {{- end }}
  automountServiceAccountToken: {{ $injects }}
  {{- with include "lictor.pullSecrets" . }}
  {{- . | nindent 2 }}
  {{- end }}
  {{- with include "lictor.scheduling" (list . "connectInject" .Values.connectInject dict) | trim }}
  {{- . | nindent 2 }}
  {{- end }}
  securityContext: {{- include "lictor.podSecurity" . | nindent 4 }}
  volumes:
    - name: roots
      configMap: {name: lictor-roots}
    {{- if $injects }}
    - name: config
      configMap: {name: {{ include "lictor.fullname" . }}-operator}
    {{- end }}
  # Each step is an init container, because the image has no shell to run commands in sequence.
  {{- $steps := list }}
  {{- if and (include "lictor.on" (list . .Values.dns.enabled)) (include "lictor.on" (list . .Values.server.enabled)) }}
  {{- $server := printf "-server=%s-dns.%s.svc" (include "lictor.fullname" .) .Release.Namespace }}
  {{- $consul := printf "consul.service.%s" .Values.global.domain }}
  {{- $steps = append $steps (list "resolve-address" "resolve" $server $consul "ANY") }}
  {{- $steps = append $steps (list "resolve-srv" "resolve" $server $consul "SRV") }}
  {{- end }}
  {{- if .Values.global.acls.bootstrapToken.secretName }}
  {{- $steps = append $steps (list "kv-put" "kv" "put" "lictor/helm-test" "1") }}
  {{- $steps = append $steps (list "kv-get" "kv" "get" "lictor/helm-test") }}
  {{- $steps = append $steps (list "kv-delete" "kv" "delete" "lictor/helm-test") }}
  {{- end }}
  {{- $steps = append $steps (list "services" "catalog" "services") }}
  initContainers:
    {{- range $steps }}
    - name: {{ first . }}
      args: {{ rest . | toJson }}
      {{- include "lictor.testContainer" $ | nindent 6 }}
    {{- end }}
  containers:
    {{- if $injects }}
    - name: webhook
      args: [check, {{ $namespace }}]
      {{- include "lictor.containerImage" (list . "lictor-operator") | nindent 6 }}
      securityContext: {{- include "lictor.containerSecurity" . | nindent 8 }}
      resources: {{- include "lictor.resources" .Values.connectInject.resources | default "{}" | nindent 8 }}
      volumeMounts:
        - {name: config, mountPath: /etc/lictor, readOnly: true}
    {{- else }}
    - name: nodes
      args: [catalog, nodes]
      {{- include "lictor.testContainer" . | nindent 6 }}
    {{- end }}
{{- end }}
{{- define "lictor.testContainer" -}}
{{ include "lictor.containerImage" (list . "lictor") }}
securityContext: {{- include "lictor.containerSecurity" . | nindent 2 }}
resources: {{- include "lictor.resources" .Values.connectInject.resources | default "{}" | nindent 2 }}
volumeMounts:
  - {name: roots, mountPath: /var/run/lictor, readOnly: true}
env:
  - {name: CONSUL_HTTP_ADDR, value: "https://{{ include "lictor.server" . }}"}
  - {name: CONSUL_CACERT, value: /var/run/lictor/roots.pem}
  - {name: CONSUL_TLS_SERVER_NAME, value: {{ include "lictor.serverName" . }}}
{{- with include "lictor.secretVariable" (list "CONSUL_HTTP_TOKEN" .Values.global.acls.bootstrapToken "token") }}
  {{ . }}
{{- end }}
{{- end }}
