{{- $prefix := printf "%s:%s" .Release.Namespace (include "lictor.fullname" .) }}
{{- $kinds := list "ingressgateways" "jwtproviders" "meshes" "proxydefaults" "servicedefaults" "serviceintentions" "serviceresolvers" "servicerouters" "servicesplitters" "terminatinggateways" }}
{{- $kinds = concat $kinds (include "lictor.peeringKinds" . | splitList " ") | sortAlpha | join ", " }}
# Kubernetes adds these rules to its roles view, edit and admin.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $prefix }}-view
  labels:
    {{- include "lictor.labels" (list . "user-role") | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - {apiGroups: [consul.hashicorp.com], resources: [{{ $kinds }}, registrations], verbs: [get, list, watch]}
  - {apiGroups: [lictor.dev], resources: [gatewayaccesspolicies], verbs: [get, list, watch]}
---
# The operator applies the kinds that affect the whole mesh only in the administrators' namespaces. Registrations stay
# read-only, as Endpoints do, because they send calls to any address.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $prefix }}-edit
  labels:
    {{- include "lictor.labels" (list . "user-role") | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - {apiGroups: [consul.hashicorp.com], resources: [{{ $kinds }}], verbs: [create, delete, deletecollection, patch, update]}
  - {apiGroups: [lictor.dev], resources: [gatewayaccesspolicies], verbs: [create, delete, deletecollection, patch, update]}
