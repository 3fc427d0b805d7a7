{{/* Not empty if the operator may have to correct the statuses of the Gateway API's objects.

Helm keeps those permissions from a release that had the feature on. Other tools prune them, and 127823c5 did not have
them. So they are also rendered if the feature is turned off explicitly, or is on in the installed release. */}}
{{- define "lictor.correctsGatewayStatuses" -}}
{{- if or .Values.gatewayAPI.enabled .Values.gatewayAPI.meshRoutes }}true
{{- else if not (.Capabilities.APIVersions.Has "gateway.networking.k8s.io/v1") }}
{{- else if eq (toString .Values.gatewayAPI.enabled) "false" }}true
{{- else }}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-operator" (include "lictor.fullname" .)) }}
{{- if hasKey (dig "data" "operator.json" "{}" $installed | fromJson) "gatewayApi" }}true{{ end }}
{{- end }}
{{- end }}
