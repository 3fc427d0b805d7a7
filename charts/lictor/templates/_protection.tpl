{{/* Helpers for the defaults that protect pods. */}}

{{/* Replaces the null values whose default depends on other values. */}}
{{- define "lictor.applyProtection" -}}
{{- $inject := .Values.connectInject }}
{{- if kindIs "invalid" $inject.transparentProxy.defaultEnabled }}
{{- if and $inject.enabled .Values.global.openshift.enabled (not (include "lictor.isStrict" .)) }}
{{- include "lictor.reject" (list . "connectInject.transparentProxy.defaultEnabled must be set on OpenShift, whose default SCCs reject transparent pods: set it to true and grant the pods an SCC with NET_ADMIN, or to false, which leaves their ports open; see docs/kubernetes/transparent.md") }}
{{- end }}
{{- $_ := set $inject.transparentProxy "defaultEnabled" true }}
{{- end }}
{{- /* External servers get these settings from a file that the user copies, so the chart cannot turn them on. */}}
{{- $hasServers := and $inject.enabled (include "lictor.on" (list . .Values.server.enabled) | eq "true") }}
{{- range list "identifyCallers" "caBackup" }}
{{- if kindIs "invalid" (index $.Values.server .) }}
{{- $_ := set $.Values.server . $hasServers }}
{{- end }}
{{- end }}
{{- if and $inject.enabled (eq $inject.failurePolicy "Ignore") }}
{{- include "lictor.note" (list . "connectInject.failurePolicy is Ignore, so the pods of labeled namespaces start unprotected while the operator is down: set it to Fail") }}
{{- end }}
{{- end }}

{{/* The namespaces whose pods become transparent through this upgrade, as a YAML list. Only the install notes use it. */}}
{{- define "lictor.namespacesThatChange" -}}
{{- $inject := .Values.connectInject }}
{{- if and $inject.enabled $inject.transparentProxy.defaultEnabled }}
{{- $live := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-operator" (include "lictor.fullname" .)) }}
{{- if dig "data" "operator.json" "{}" $live | fromJson | dig "sidecar" "transparentProxy" "enabled" true | not }}
{{- include "lictor.namespacesWithoutChoice" (list . (lookup "v1" "Namespace" "" "").items (lookup "v1" "Pod" "" "").items) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The namespaces of the injected pods that follow the chart's transparent proxy setting, as a YAML list:
(list . NAMESPACES PODS). */}}
{{- define "lictor.namespacesWithoutChoice" -}}
{{- $keys := list "lictor.dev/transparent-proxy" }}
{{- if (index . 0).Values.connectInject.consulAnnotations }}
{{- $keys = append $keys "consul.hashicorp.com/transparent-proxy" }}
{{- end }}
{{- $labels := dict }}
{{- range index . 1 }}
{{- $_ := set $labels .metadata.name (.metadata.labels | default dict) }}
{{- end }}
{{- $found := dict }}
{{- range $pod := index . 2 }}
{{- if eq (dig "metadata" "labels" "lictor.dev/connect-inject-status" "" $pod) "injected" }}
{{- $hasChoice := false }}
{{- range $keys }}
{{- $hasChoice = or $hasChoice (dig "metadata" "annotations" . "" $pod) (dig $pod.metadata.namespace . "" $labels) }}
{{- end }}
{{- if not $hasChoice }}
{{- $_ := set $found $pod.metadata.namespace true }}
{{- end }}
{{- end }}
{{- end }}
{{- with $found }}{{ keys . | sortAlpha | toYaml }}{{ end }}
{{- end }}
