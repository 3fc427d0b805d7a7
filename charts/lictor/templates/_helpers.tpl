{{/* Helpers for names, labels, images and the fields that all pods share. */}}

{{/* Prefix of every object's name. */}}
{{- define "lictor.fullname" -}}
{{- $name := .Values.global.name | default .Release.Name }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,43}[a-z0-9])?$" $name) }}
{{- fail (printf "%s is not a valid prefix for object names: set global.name to at most 45 lowercase letters, digits and hyphens, starting with a letter" $name) }}
{{- end }}
{{- $name }}
{{- end }}

{{/* Labels that select pods: (list . "component"). They must never change, because selectors are immutable. */}}
{{- define "lictor.selector" -}}
{{- $root := index . 0 -}}
app.kubernetes.io/name: lictor
app.kubernetes.io/instance: {{ $root.Release.Name }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{/* Labels of pods: (list . "component"). */}}
{{- define "lictor.podLabels" -}}
{{ include "lictor.selector" . }}
{{- $values := (index . 0).Values }}
{{- $own := get (dict "server" $values.server.extraLabels "operator" $values.connectInject.extraLabels) (index . 1) }}
{{- range $key, $value := mergeOverwrite dict ($values.global.extraLabels | default dict) ($own | default dict) }}
{{ $key }}: {{ $value | quote }}
{{- end }}
{{- end }}

{{/* The user's pod annotations, and one that keeps Consul from injecting the pod during a migration:
(list . "KEY" VALUE). */}}
{{- define "lictor.podAnnotations" -}}
{{- $own := include "lictor.yaml" (append . "map") | fromYaml }}
{{- merge $own (dict "consul.hashicorp.com/connect-inject" "false") | toYaml }}
{{- end }}

{{/* All labels: (list . "component"). */}}
{{- define "lictor.labels" -}}
{{- $root := index . 0 -}}
{{ include "lictor.podLabels" . }}
app.kubernetes.io/version: {{ include "lictor.labelValue" $root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ $root.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" $root.Chart.Name $root.Chart.Version | include "lictor.labelValue" }}
{{- end }}

{{/* Converts a version to a valid label value. Flux appends "+COMMIT" to the version of a chart from Git. */}}
{{- define "lictor.labelValue" -}}
{{ . | replace "+" "_" | trunc 63 | trimAll "-_." }}
{{- end }}

{{/* All labels, merged with additional ones: (list . "component" LABELS). */}}
{{- define "lictor.labelsWith" -}}
{{ include "lictor.labels" . }}
{{- range $key, $value := index . 2 }}
{{ $key }}: {{ $value | quote }}
{{- end }}
{{- end }}

{{/* Image of a binary: (list . "lictor-sidecar"). */}}
{{- define "lictor.image" -}}
{{- $root := index . 0 -}}
{{- with $root.Values.global -}}
{{- $whole := dict "lictor" .image "lictor-operator" .imageK8S "lictor-sidecar" .imageConsulDataplane -}}
{{- get $whole (index $ 1) | default (printf "%s/%s:%s" .imageRegistry (index $ 1) (.imageTag | default $root.Chart.AppVersion)) -}}
{{- end }}
{{- end }}

{{/* Image and pull policy of a container: (list . "lictor"). */}}
{{- define "lictor.containerImage" -}}
image: {{ include "lictor.image" . }}
{{- with (index . 0).Values.global.imagePullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- end }}

{{/* Name that clients verify in the servers' certificate. */}}
{{- define "lictor.serverName" -}}
{{ .Values.externalServers.tlsServerName | default (printf "server.%s.%s" .Values.global.datacenter .Values.global.domain) }}
{{- end }}

{{/* Host name that clients use to reach the servers. */}}
{{- define "lictor.serverHost" -}}
{{ include "lictor.fullname" . }}-server.{{ .Release.Namespace }}.svc
{{- end }}

{{/* HTTPS address of the servers, or of one external server. */}}
{{- define "lictor.server" -}}
{{- if include "lictor.on" (list . .Values.server.enabled) -}}
{{ include "lictor.serverHost" . }}:8501
{{- else -}}
{{ include "lictor.externalServers" (list . "httpsPort") | splitList "," | first }}
{{- end }}
{{- end }}

{{/* Addresses of the external servers, separated by commas: (list . "httpsPort"). */}}
{{- define "lictor.externalServers" -}}
{{- $external := (index . 0).Values.externalServers }}
{{- $port := get $external (index . 1) | int }}
{{- $addresses := list }}
{{- range $external.hosts }}
{{- $addresses = append $addresses (printf (contains ":" . | ternary "[%s]:%d" "%s:%d") . $port) }}
{{- end }}
{{- join "," $addresses }}
{{- end }}

{{/* An environment variable from a Secret, if one is named: (list "NAME" {secretName, secretKey} "default key"). */}}
{{- define "lictor.secretVariable" -}}
{{- with index . 1 }}
{{- if .secretName -}}
- {name: {{ index $ 0 }}, valueFrom: {secretKeyRef: {name: {{ .secretName }}, key: {{ .secretKey | default (index $ 2) }}}}}
{{- end }}
{{- end }}
{{- end }}

{{/* Namespace of the CNI plugin's DaemonSet, or nothing if the release has none. */}}
{{- define "lictor.cniNamespace" -}}
{{- $inject := .Values.connectInject }}
{{- if and $inject.enabled $inject.cni.enabled }}{{ $inject.cni.namespace | default .Release.Namespace }}{{ end }}
{{- end }}

{{/* Namespaces whose pods are never injected, as a YAML list. */}}
{{- define "lictor.excludedNamespaces" -}}
{{- concat (list "kube-system" "kube-public" "kube-node-lease" .Release.Namespace) (.Values.connectInject.k8sDenyNamespaces | default list) | uniq | toYaml }}
{{- end }}

{{/* LabelSelector for the namespaces in which injection is allowed, as YAML. It excludes the system namespaces of AKS
and OpenShift by their labels. */}}
{{- define "lictor.namespaceSelector" -}}
{{- $selector := include "lictor.yaml" (list . "connectInject.namespaceSelector" .Values.connectInject.namespaceSelector "map") | fromYaml }}
{{- $others := list (dict "key" "kubernetes.azure.com/managedby" "operator" "NotIn" "values" (list "aks")) }}
{{- if .Values.global.openshift.enabled }}
{{- $others = append $others (dict "key" "openshift.io/cluster-monitoring" "operator" "DoesNotExist") }}
{{- end }}
{{- $_ := set $selector "matchExpressions" (concat ($selector.matchExpressions | default list) $others) }}
{{- toYaml $selector }}
{{- end }}

{{/* Converts a LabelSelector to the string form that API requests use. */}}
{{- define "lictor.selectorText" -}}
{{- $terms := list }}
{{- range $key, $value := .matchLabels }}
{{- $terms = append $terms (printf "%s=%s" $key $value) }}
{{- end }}
{{- range .matchExpressions }}
{{- if eq .operator "Exists" }}
{{- $terms = append $terms .key }}
{{- else if eq .operator "DoesNotExist" }}
{{- $terms = append $terms (printf "!%s" .key) }}
{{- else }}
{{- $terms = append $terms (printf "%s %s (%s)" .key (lower .operator) (join "," .values)) }}
{{- end }}
{{- end }}
{{- join "," $terms }}
{{- end }}

{{/* Pod fields of Pod Security "restricted". OpenShift chooses users and groups itself. */}}
{{- define "lictor.podSecurity" -}}
runAsNonRoot: true
{{- if not .Values.global.openshift.enabled }}
runAsUser: 65532
runAsGroup: 65532
{{- end }}
seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* Container fields of Pod Security "restricted". */}}
{{- define "lictor.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end }}

{{/* Empty, or the pod field imagePullSecrets. */}}
{{- define "lictor.pullSecrets" -}}
{{- with .Values.global.imagePullSecrets -}}
imagePullSecrets:
  {{- range include "lictor.secretNames" . | fromYamlArray }}
  - name: {{ . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* "true" if the web UI has a Service. */}}
{{- define "lictor.uiService" -}}
{{- $ui := .Values.ui }}
{{- if and $ui.service.enabled (include "lictor.on" (list . $ui.enabled)) (include "lictor.on" (list . .Values.server.enabled)) }}true{{ end }}
{{- end }}

{{/* Address families of a Service. */}}
{{- define "lictor.families" -}}
{{- if .Values.global.dualStack.enabled }}
ipFamilyPolicy: PreferDualStack
{{- end }}
{{- end }}

{{/* Scheduling fields of a pod: (list . "server" .Values.server DEFAULTS). DEFAULTS holds YAML strings for the fields
that the values do not set. */}}
{{- define "lictor.scheduling" -}}
{{- $root := index . 0 }}
{{- $block := index . 1 }}
{{- $values := index . 2 }}
{{- $defaults := index . 3 }}
{{- /* Keeps the pods off Windows nodes, which cannot run the images. */}}
{{- $nodes := include "lictor.yaml" (list $root (printf "%s.nodeSelector" $block) $values.nodeSelector "map") | fromYaml }}
nodeSelector: {{- merge $nodes (dict "kubernetes.io/os" "linux") | toYaml | nindent 2 }}
{{- range $key, $kind := dict "affinity" "map" "tolerations" "slice" "topologySpreadConstraints" "slice" }}
{{- with include "lictor.yaml" (list $root (printf "%s.%s" $block $key) (get $values $key) $kind) | default (get $defaults $key) }}
{{ $key }}:
  {{- . | nindent 2 }}
{{- end }}
{{- end }}
{{- with $values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- end }}

{{/* One topology spread constraint, as a YAML list: (list . "component" "topologyKey"). */}}
{{- define "lictor.spread" -}}
- maxSkew: 1
  topologyKey: {{ index . 2 }}
  whenUnsatisfiable: ScheduleAnyway
  labelSelector:
    matchLabels: {{- include "lictor.selector" . | nindent 6 }}
{{- end }}
