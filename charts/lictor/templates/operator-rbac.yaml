{{- $fullname := include "lictor.fullname" . }}
{{- $name := printf "%s-operator" $fullname }}
{{- $cluster := printf "%s:%s" .Release.Namespace $name }}
{{- $roles := list }}
{{- range compact (list "operator" "server" "cleanup" (and (include "lictor.correctsGatewayStatuses" .) "cleanup-gateways")) }}
{{- $roles = append $roles (printf "%s:%s-%s" $.Release.Namespace $fullname .) }}
{{- end }}
{{- $subject := printf "{kind: ServiceAccount, name: %s, namespace: %s}" $name .Release.Namespace }}
{{- $labels := include "lictor.labels" (list . "operator") }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $cluster }}
  labels: {{- $labels | nindent 4 }}
rules:
  # Registration reads pods, their Services, and the region and zone of their nodes. The cluster name is derived from
  # the UID of kube-system.
  - {apiGroups: [""], resources: [pods, services, namespaces, nodes], verbs: [list, watch]}
  # Fit the sidecar's resources to the namespace, and warn if an injected pod does not fit.
  - {apiGroups: [""], resources: [limitranges, resourcequotas], verbs: [list, watch]}
  {{- if include "lictor.replacesPods" . }}
  # Replace pods that missed their sidecar or the CNI plugin.
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  {{- end }}
  # Copy the mesh root certificates to every namespace that allows injection. resourceNames can restrict create here,
  # because a server-side apply request names its object.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-roots], verbs: [list, watch, create, patch]}
  # Read custom resources and update their status.
  {{- $kinds := list "ingressgateways" "jwtproviders" "meshes" "proxydefaults" "registrations" "servicedefaults" "serviceintentions" "serviceresolvers" "servicerouters" "servicesplitters" "terminatinggateways" }}
  - {apiGroups: [consul.hashicorp.com], resources: [{{ join ", " $kinds }}], verbs: [list, watch]}
  - {apiGroups: [consul.hashicorp.com], resources: [{{ join "/status, " $kinds }}/status], verbs: [patch]}
  # Without global.peering.enabled, the status of a peering resource reports that it is not applied.
  {{- $peeringKinds := include "lictor.peeringKinds" . | splitList " " }}
  - {apiGroups: [consul.hashicorp.com], resources: [{{ join ", " $peeringKinds }}], verbs: [list, watch]}
  - {apiGroups: [consul.hashicorp.com], resources: [{{ join "/status, " $peeringKinds }}/status], verbs: [patch]}
  # Remove finalizers that earlier versions set.
  - {apiGroups: [consul.hashicorp.com], resources: [serviceintentions], verbs: [patch]}
  # Set the caBundle of the operator's webhook.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [{{ .Release.Namespace }}-{{ $fullname }}-injector]
    verbs: [get, list, watch, patch]
  # Detect another lictor release in the cluster.
  - {apiGroups: [admissionregistration.k8s.io], resources: [mutatingwebhookconfigurations], verbs: [list]}
  # Make the release's namespace the owner of the release's objects outside that namespace. The patch verb grants no
  # additional permissions. OpenShift requires the delete verb to change an object's owner.
  - {apiGroups: [""], resources: [namespaces], resourceNames: [{{ .Release.Namespace }}], verbs: [get]}
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles, clusterrolebindings]
    resourceNames: {{ toJson $roles }}
    verbs: [patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles]
    resourceNames: ["{{ .Release.Namespace }}:{{ $fullname }}-view", "{{ .Release.Namespace }}:{{ $fullname }}-edit"]
    verbs: [patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings]
    resourceNames: ["{{ $cluster }}-dns", "{{ .Release.Namespace }}:{{ $fullname }}-cleanup-dns"]
    verbs: [patch, delete]
  # Transparent proxy routes and catalog sync need the endpoints of Services.
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  # Report problems as Events.
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [create]}
  {{- if .Values.gatewayAPI.enabled }}
  # Read the Gateway API's resources and update their status. Grants get no status.
  {{- $gatewayKinds := list "gatewayclasses" "gateways" "listenersets" "httproutes" "grpcroutes" "tcproutes" "tlsroutes" "backendtlspolicies" }}
  - {apiGroups: [gateway.networking.k8s.io], resources: [{{ join ", " $gatewayKinds }}, referencegrants], verbs: [list, watch]}
  - {apiGroups: [gateway.networking.k8s.io], resources: [{{ join "/status, " $gatewayKinds }}/status], verbs: [patch]}
  # Create the classes in gatewayAPI.classNames. resourceNames cannot restrict an ordinary create request.
  - {apiGroups: [gateway.networking.k8s.io], resources: [gatewayclasses], verbs: [create]}
  # Certificates and CAs can be in any namespace.
  - {apiGroups: [""], resources: [secrets, configmaps], verbs: [get, list, watch]}
  # Manage each Gateway's workload in the Gateway's namespace.
  - {apiGroups: [apps], resources: [deployments], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [services, serviceaccounts], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [list, watch, create, patch, delete]}
  {{- else if .Values.gatewayAPI.meshRoutes }}
  # Read the routes of Services and update their status. A TCPRoute or TLSRoute gets a status that rejects it.
  - {apiGroups: [gateway.networking.k8s.io], resources: [httproutes, grpcroutes, tcproutes, tlsroutes, referencegrants, backendtlspolicies], verbs: [list, watch]}
  - {apiGroups: [gateway.networking.k8s.io], resources: [httproutes/status, grpcroutes/status, tcproutes/status, tlsroutes/status], verbs: [patch]}
  {{- end }}
  {{- if or .Values.gatewayAPI.enabled .Values.gatewayAPI.meshRoutes }}
  # Read access policies and update their status.
  - {apiGroups: [lictor.dev], resources: [gatewayaccesspolicies], verbs: [list, watch]}
  - {apiGroups: [lictor.dev], resources: [gatewayaccesspolicies/status], verbs: [patch]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $cluster }}
  labels: {{- $labels | nindent 4 }}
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
rules:
  # Store the webhook CA. resourceNames can restrict create, because a server-side apply request names its object.
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ $name }}-webhook-ca], verbs: [get, list, watch, create, patch, update]}
  # Create the server TLS CA and gossip key if they are missing, and detect servers that run with other keys.
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ $fullname }}-server-keys], verbs: [get, create, patch]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $fullname }}-server], verbs: [get]}
  {{- with include "lictor.generatedKeySecret" . }}
  # Create the servers' encryption key if it is missing.
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ . }}], verbs: [get, create, patch]}
  {{- end }}
  # Annotate the StatefulSet, so that Kubernetes retries the creation of missing server pods.
  - {apiGroups: [apps], resources: [statefulsets/status], resourceNames: [{{ $fullname }}-server], verbs: [patch]}
  # Record when namespaces turn injection on.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $fullname }}-injection-history], verbs: [get, patch]}
  # Record the owners of service names for a rebuild.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-checkpoint], verbs: [get, patch]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-security-records], verbs: [get, patch]}
  # Leader election. resourceNames cannot restrict an ordinary create request.
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [{{ $name }}], verbs: [get, update]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {{ $subject }}
{{- if .Values.dns.coredns.manage }}
---
# Permissions to edit the ConfigMaps of cluster DNS.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $cluster }}-dns
  namespace: kube-system
  labels: {{- $labels | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [coredns, kube-dns], verbs: [get, list, watch, update]}
  # Create a missing ConfigMap with server-side apply. The operator deletes only a ConfigMap that it created.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [coredns-custom], verbs: [get, list, watch, update, create, patch, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $cluster }}-dns
  namespace: kube-system
  labels: {{- $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $cluster }}-dns}
subjects:
  - {{ $subject }}
{{- end }}
