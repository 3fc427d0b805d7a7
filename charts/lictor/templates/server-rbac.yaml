{{- $name := printf "%s-server" (include "lictor.fullname" .) }}
{{- $cluster := printf "%s:%s" .Release.Namespace $name }}
{{- $elsewhere := not (include "lictor.on" (list . .Values.server.enabled)) }}
{{- /* External servers must review the operator's token until its cleanup ends, so Helm keeps these objects. */}}
# Servers review ServiceAccount tokens, publish the mesh root certificates and look up the other servers. External
# servers need the same permissions.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "lictor.labels" (list . "server") | nindent 4 }}
  {{- if $elsewhere }}
  annotations: {helm.sh/resource-policy: keep}
  {{- end }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $cluster }}
  labels: {{- include "lictor.labels" (list . "server") | nindent 4 }}
  {{- if $elsewhere }}
  annotations: {helm.sh/resource-policy: keep}
  {{- end }}
rules:
  - {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
  {{- if .Values.server.identifyCallers }}
  # Name the callers that have no sidecar.
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $cluster }}
  labels: {{- include "lictor.labels" (list . "server") | nindent 4 }}
  {{- if $elsewhere }}
  annotations: {helm.sh/resource-policy: keep}
  {{- end }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $cluster | quote }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "lictor.labels" (list . "server") | nindent 4 }}
rules:
  # The leader watches the ConfigMap. Server-side apply recreates it if it was deleted.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-roots], verbs: [create, get, list, patch, watch]}
  # A starting server detects lost or older data.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-checkpoint], verbs: [get]}
  {{- with include "lictor.caBackupSecret" . }}
  # Keep a copy of the mesh CA.
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ . }}], verbs: [get, patch]}
  # The copy is safe to use only with the revocations of deleted pods.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-security-records], verbs: [get]}
  {{- end }}
  {{- if not $elsewhere }}
  # A terminating server detects a scale-down. A single server has this rule too, because a rollback to one server
  # replaces this Role before the other servers terminate.
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [{{ $name }}], verbs: [get]}
  {{- end }}
  {{- with include "lictor.bootstrapTokenSecret" . }}
  # Read the first management token, and store a new one if there is none.
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ . | quote }}], verbs: [create, get, patch]}
  {{- end }}
  {{- if gt (int .Values.server.replicas) 1 }}
  # Look up the addresses of the other servers.
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "lictor.labels" (list . "server") | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
{{- if $elsewhere }}
---
# Configuration for external servers, as a printf format. Kubernetes adds the API server's CA and a token to this
# Secret. docs/kubernetes/vms.md has the command that combines the three.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "lictor.labels" (list . "server") | nindent 4 }}
  annotations:
    kubernetes.io/service-account.name: {{ $name }}
    helm.sh/resource-policy: keep
type: kubernetes.io/service-account-token
data:
  config: {{ include "lictor.elsewhereConfig" . | b64enc }}
{{- end }}
