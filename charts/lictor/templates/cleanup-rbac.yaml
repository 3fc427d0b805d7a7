{{- $fullname := include "lictor.fullname" . }}
{{- $name := printf "%s-cleanup" $fullname }}
{{- $operator := printf "%s-operator" $fullname }}
{{- $cluster := printf "%s:%s" .Release.Namespace $name }}
{{- $subject := printf "{kind: ServiceAccount, name: %s, namespace: %s}" $operator .Release.Namespace }}
{{- $labels := include "lictor.labels" (list . "cleanup") }}
{{- $elsewhere := not (include "lictor.on" (list . .Values.server.enabled)) }}
# Permissions for the operator's cleanup after an uninstall. An annotation makes `helm uninstall` keep these objects.
# The operator removes its changes outside the release first, and these objects last. It removes the annotation
# beforehand, to detect whether a new installation has taken the objects over. The patch verb that this needs grants
# no additional permissions.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $operator }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $cluster }}
  labels: {{- $labels | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
rules:
  # Detect an uninstall or the deletion of the namespace.
  - {apiGroups: [""], resources: [namespaces], resourceNames: [{{ .Release.Namespace }}], verbs: [get]}
  # Delete the copies of the mesh root certificates.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-roots], verbs: [list, delete]}
  # Record that intentions are no longer enforced.
  - {apiGroups: [consul.hashicorp.com], resources: [serviceintentions], verbs: [list]}
  - {apiGroups: [consul.hashicorp.com], resources: [serviceintentions/status], verbs: [patch]}
  # Delete the webhook configuration if Helm did not.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [{{ .Release.Namespace }}-{{ $fullname }}-injector]
    verbs: [delete]
  # Delete the cleanup objects. This role is removed together with its binding.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterrolebindings]
    resourceNames: ["{{ $cluster }}"]
    verbs: [patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings]
    resourceNames: [{{ $name }}, "{{ $cluster }}-dns"]
    verbs: [patch, delete]
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [{{ $operator }}], verbs: [patch]}
  {{- if include "lictor.cniNamespace" . }}
  # Delete the CNI plugin, which can be in another namespace than the deleted one.
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ $fullname }}-cni], verbs: [delete]}
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [{{ $fullname }}-cni], verbs: [delete]}
  {{- end }}
  {{- if $elsewhere }}
  # Delete the objects that let external servers review the operator's token.
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [{{ $fullname }}-server], verbs: [patch, delete]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $cluster }}
  labels: {{- $labels | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $cluster | quote }}}
subjects:
  - {{ $subject }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
rules:
  # Detect an uninstall.
  - {apiGroups: [apps], resources: [deployments], resourceNames: [{{ $operator }}], verbs: [get]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $fullname }}-server], verbs: [get]}
  - {apiGroups: [""], resources: [services], resourceNames: [{{ $fullname }}-webhook], verbs: [get]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $operator }}], verbs: [get]}
  # Delete the objects that the operator created: the webhook CA, the server keys and the lease.
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ $operator }}-webhook-ca, {{ $fullname }}-server-keys], verbs: [get, delete]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [{{ $operator }}], verbs: [delete]}
  # Delete the operator's ServiceAccount, as the last step. This role and its binding are removed together with it.
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [{{ $operator }}], verbs: [delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {{ $subject }}
{{- if .Values.dns.coredns.manage }}
---
# Permissions to remove the forwarding rule from cluster DNS. Helm also keeps these objects when dns.coredns.manage is
# disabled later. Without that value, the chart creates nothing in kube-system, because GKE Autopilot forbids it.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $cluster }}-dns
  namespace: kube-system
  labels: {{- $labels | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [coredns, kube-dns], verbs: [get, update]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [coredns-custom], verbs: [get, update, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $cluster }}-dns
  namespace: kube-system
  labels: {{- $labels | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $cluster }}-dns}
subjects:
  - {{ $subject }}
{{- end }}
{{- if include "lictor.correctsGatewayStatuses" . }}
---
# Permissions to record in the Gateway API's statuses that their controller has stopped. Helm also keeps these objects
# when gatewayAPI.enabled is turned off later.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $cluster }}-gateways
  labels: {{- $labels | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
rules:
  {{- $kinds := list "gatewayclasses" "gateways" "listenersets" "httproutes" "grpcroutes" "tcproutes" "tlsroutes" "backendtlspolicies" }}
  - {apiGroups: [gateway.networking.k8s.io], resources: [{{ join ", " $kinds }}], verbs: [list]}
  - {apiGroups: [gateway.networking.k8s.io], resources: [{{ join "/status, " $kinds }}/status], verbs: [patch]}
  - {apiGroups: [lictor.dev], resources: [gatewayaccesspolicies], verbs: [list]}
  - {apiGroups: [lictor.dev], resources: [gatewayaccesspolicies/status], verbs: [patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $cluster }}-gateways
  labels: {{- $labels | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "{{ $cluster }}-gateways"}
subjects:
  - {{ $subject }}
{{- end }}
