{{/* Values of the terminating, ingress and mesh gateways. gateways.yaml renders them. */}}

{{/* Drops the settings of disabled gateways, so that they cause no errors or notes. */}}
{{- define "lictor.dropDisabledGateways" -}}
{{- range $path := list "terminatingGateways" "ingressGateways" "meshGateway" }}
{{- if not (get $.Values.AsMap $path).enabled }}
{{- $_ := set $.Values.AsMap $path (dict "enabled" false) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Sets .Values.gateways to the complete settings of each gateway, and checks them. Besides the keys of the values, a
gateway has `path` for messages, `kind`, `name` for its objects, `serviceName` for the catalog, and `ports`. */}}
{{- define "lictor.prepareGateways" -}}
{{- $gateways := list }}
{{- range $path, $kind := dict "terminatingGateways" "terminating-gateway" "ingressGateways" "ingress-gateway" }}
{{- $block := get $.Values.AsMap $path }}
{{- range $at, $entry := $block.gateways }}
{{- $gateway := dict "path" (printf "%s.gateways[%d]" $path $at) "kind" $kind "name" .name "serviceName" .name "logLevel" $block.logLevel }}
{{- include "lictor.checkGatewayEntry" (list $ $path $gateway.path $entry) }}
{{- include "lictor.mergeGatewaySettings" (list $ (printf "%s.defaults" $path) $block.defaults $gateway) }}
{{- include "lictor.mergeGatewaySettings" (list $ $gateway.path (omit $entry "name" "path" "kind") $gateway) }}
{{- $ports := list }}
{{- range eq $kind "ingress-gateway" | ternary ($gateway.service).ports (list (dict "port" 8443)) }}
{{- $ports = append $ports (dict "port" .port "nodePort" .nodePort "containerPort" .port) }}
{{- end }}
{{- $_ := set $gateway "ports" $ports }}
{{- if eq $kind "ingress-gateway" }}
{{- $_ := set $gateway "wanAddress" (dict "source" "Service") }}
{{- end }}
{{- $gateways = append $gateways $gateway }}
{{- end }}
{{- end }}
{{- $mesh := .Values.meshGateway }}
{{- if $mesh.enabled }}
{{- $port := dict "port" $mesh.service.port "nodePort" $mesh.service.nodePort "containerPort" $mesh.containerPort "hostPort" $mesh.hostPort }}
{{- $gateway := dict "path" "meshGateway" "kind" "mesh-gateway" "name" "mesh-gateway" "serviceName" ($mesh.consulServiceName | default "mesh-gateway") "ports" (list $port) }}
{{- include "lictor.mergeGatewaySettings" (list . "meshGateway" $mesh $gateway) }}
{{- include "lictor.checkWanAddress" . }}
{{- $gateways = append $gateways $gateway }}
{{- end }}
{{- include "lictor.checkGatewayNames" (list . $gateways) }}
{{- range $gateways }}
{{- include "lictor.checkGatewayPorts" (list $ .) }}
{{- include "lictor.checkGatewayVolumes" (list $ .) }}
{{- end }}
{{- $_ := set .Values.AsMap "gateways" $gateways }}
{{- end }}

{{/* Copies the settings that are set into a gateway: (list . "PATH" SETTINGS GATEWAY). As in Consul's chart,
annotations are merged, and each other value replaces the previous one. */}}
{{- define "lictor.mergeGatewaySettings" -}}
{{- $root := index . 0 }}
{{- $gateway := index . 3 }}
{{- range $key, $value := index . 2 }}
{{- $path := printf "%s.%s" (index $ 1) $key }}
{{- if has (toJson $value) (list "null" "\"\"" "[]" "{}") }}
{{- else if eq $key "annotations" }}
{{- $texts := include "lictor.gatewayTexts" (list $root $path $value) | fromJson }}
{{- $_ := set $gateway $key (mergeOverwrite ($gateway.annotations | default dict) $texts) }}
{{- else if and (has $key (list "service" "serviceAccount")) (kindIs "map" $value) }}
{{- $_ := set $gateway $key (get $gateway $key | default dict) }}
{{- include "lictor.mergeGatewaySettings" (list $root $path $value (get $gateway $key)) }}
{{- else }}
{{- $_ := set $gateway $key $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* Checks an entry of `gateways` by the rules for `defaults`: (list . "BLOCK" "PATH" ENTRY). */}}
{{- define "lictor.checkGatewayEntry" -}}
{{- $root := index . 0 }}
{{- $block := index . 1 }}
{{- $path := index . 2 }}
{{- $entry := index . 3 }}
{{- include "lictor.convertSchedulingRules" (list $root $path $entry) }}
{{- $values := dict "global" (pick $root.Values.global "enableConsulNamespaces") $block (dict "defaults" (omit $entry "name")) }}
{{- $report := dict "errors" list "notes" list }}
{{- include "lictor.checkKeys" (list (dict "Files" $root.Files "Values" (dict "AsMap" $values "report" $report)) $values) }}
{{- range $template, $messages := dict "lictor.reject" $report.errors "lictor.note" $report.notes }}
{{- range $messages }}
{{- include $template (list $root (replace (printf "%s.defaults" $block) $path .)) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Checks that names are unique: (list . GATEWAYS). A gateway named "operator" would get that ServiceAccount. */}}
{{- define "lictor.checkGatewayNames" -}}
{{- $root := index . 0 }}
{{- $names := list "cleanup" "cni" "dns" "operator" "server" "server-peers" "test" "ui" "webhook" }}
{{- $serviceNames := list "consul" }}
{{- range index . 1 }}
{{- $object := printf "%s-%s" (include "lictor.fullname" $root) .name }}
{{- if or (has .name $names) (has .serviceName $serviceNames) }}
{{- include "lictor.reject" (list $root (printf "%s: another gateway or component has the name %q; give each gateway its own name" .path (has .name $names | ternary .name .serviceName))) }}
{{- else if gt (len $object) 63 }}
{{- include "lictor.reject" (list $root (printf "%s: the Service name %s exceeds 63 characters; shorten the gateway's name or global.name" .path $object)) }}
{{- end }}
{{- $names = append $names .name }}
{{- $serviceNames = append $serviceNames .serviceName }}
{{- end }}
{{- end }}

{{/* (list . GATEWAY) */}}
{{- define "lictor.checkGatewayPorts" -}}
{{- $root := index . 0 }}
{{- $gateway := index . 1 }}
{{- $taken := list 19000 20600 21000 (int $root.Values.connectInject.metrics.defaultPrometheusScrapePort) }}
{{- if not $gateway.ports }}
{{- include "lictor.reject" (list $root (printf "%s has no port: list the listeners' ports in service.ports, as in [{port: 8080}]" $gateway.path)) }}
{{- end }}
{{- range $gateway.ports }}
{{- if has (int .containerPort) $taken }}
{{- include "lictor.reject" (list $root (printf "%s: the gateway's pod already uses port %d; choose another port" $gateway.path (int .containerPort))) }}
{{- end }}
{{- $taken = append $taken (int .containerPort) }}
{{- if and .nodePort (eq $gateway.service.type "ClusterIP") }}
{{- include "lictor.note" (list $root (printf "%s: nodePort %d is ignored: it needs service.type NodePort or LoadBalancer" $gateway.path (int .nodePort))) }}
{{- $_ := unset . "nodePort" }}
{{- end }}
{{- end }}
{{- end }}

{{/* (list . GATEWAY) */}}
{{- define "lictor.checkGatewayVolumes" -}}
{{- range (index . 1).extraVolumes }}
{{- if .load }}
{{- include "lictor.note" (list (index $ 0) (printf "%s: load is ignored for the volume %s: gateways read no configuration files" (index $ 1).path .name)) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "lictor.checkWanAddress" -}}
{{- $wan := .Values.meshGateway.wanAddress }}
{{- if and (eq $wan.source "Static") (not $wan.static) }}
{{- include "lictor.reject" (list . "meshGateway.wanAddress.static is missing: set it to the IP address or host name at which other datacenters reach the gateway") }}
{{- else if and (ne $wan.source "Static") $wan.static }}
{{- include "lictor.note" (list . "meshGateway.wanAddress.static is ignored: it needs meshGateway.wanAddress.source=Static") }}
{{- end }}
{{- if and (eq $wan.source "Service") (ne (int $wan.port) 443) (ne (int $wan.port) (int .Values.meshGateway.service.port)) }}
{{- include "lictor.note" (list . "meshGateway.wanAddress.port is ignored: with the source Service, the Service's port applies") }}
{{- end }}
{{- end }}

{{/* Labels that select the pods of one gateway: (list . GATEWAY). Consul's chart has the same name label. */}}
{{- define "lictor.gatewaySelector" -}}
{{- $gateway := index . 1 -}}
{{ include "lictor.selector" (list (index . 0) $gateway.kind) }}
{{ $gateway.kind }}-name: {{ include "lictor.fullname" (index . 0) }}-{{ $gateway.name }}
{{- end }}

{{/* Annotations of a gateway's pods, as YAML: (list . GATEWAY). The operator registers the pods by them. They have
lictor's prefix, so they also work with connectInject.consulAnnotations=false. */}}
{{- define "lictor.gatewayPodAnnotations" -}}
{{- $values := (index . 0).Values }}
{{- $gateway := index . 1 }}
{{- $own := dict "lictor.dev/connect-inject" "false" "lictor.dev/gateway-kind" $gateway.kind "lictor.dev/gateway-consul-service-name" $gateway.serviceName }}
{{- with $gateway.containerPort }}
{{- $_ := set $own "lictor.dev/mesh-gateway-container-port" (int . | toString) }}
{{- end }}
{{- with $gateway.wanAddress }}
{{- $_ := set $own "lictor.dev/gateway-wan-address-source" .source }}
{{- if ne .source "Service" }}
{{- $_ := set $own "lictor.dev/gateway-wan-port" (int .port | toString) }}
{{- end }}
{{- if eq .source "Static" }}
{{- $_ := set $own "lictor.dev/gateway-wan-address-static" .static }}
{{- end }}
{{- end }}
{{- $defaults := dict "consul.hashicorp.com/connect-inject" "false" }}
{{- $metrics := $values.connectInject.metrics }}
{{- if and $values.global.metrics.enabled $values.global.metrics.enableGatewayMetrics (eq $metrics.address "::") }}
{{- $_ := set $defaults "prometheus.io/scrape" "true" }}
{{- $_ := set $defaults "prometheus.io/port" (int $metrics.defaultPrometheusScrapePort | toString) }}
{{- $_ := set $defaults "prometheus.io/path" $metrics.defaultPrometheusScrapePath }}
{{- end }}
{{- mergeOverwrite $defaults ($gateway.annotations | default dict) $own | toYaml }}
{{- end }}

{{/* Environment of a gateway's container, as a YAML list: (list . GATEWAY DRAIN_SECONDS). */}}
{{- define "lictor.gatewayEnvironment" -}}
{{- $root := index . 0 }}
{{- $inject := $root.Values.connectInject }}
{{- $proxy := $inject.sidecarProxy }}
{{- $servers := printf "%s:8503" (include "lictor.serverHost" $root) }}
{{- if not (include "lictor.on" (list $root $root.Values.server.enabled)) }}
{{- $servers = include "lictor.externalServers" (list $root "grpcPort") }}
{{- end }}
{{- $variables := dict
  "LICTOR_SERVERS" $servers
  "LICTOR_SERVER_NAME" (include "lictor.serverName" $root)
  "LICTOR_READY" "[::]:21000"
  "LICTOR_SHUTDOWN_DELAY" "5s"
  "LICTOR_DRAIN" (printf "%ds" (index . 2))
  "LICTOR_DRAIN_LISTENERS" $proxy.lifecycle.defaultEnableShutdownDrainListeners
  "LICTOR_METRICS" (printf "%s:%d" (replace "::" "[::]" $inject.metrics.address) (int $inject.metrics.defaultPrometheusScrapePort))
  "LICTOR_METRICS_PATH" $inject.metrics.defaultPrometheusScrapePath
  "LICTOR_POST_QUANTUM" $proxy.postQuantum
  "LICTOR_LOG_LEVEL" ((index . 1).logLevel | default $root.Values.global.logLevel | lower) }}
{{- range $name, $value := dict "LICTOR_LOG_JSON" $root.Values.global.logJSON "LICTOR_THREADS" (int $proxy.concurrency) "LICTOR_IGNORE_CONSUL_ANNOTATIONS" (not $inject.consulAnnotations) }}
{{- if $value }}
{{- $_ := set $variables $name $value }}
{{- end }}
{{- end }}
{{- with (index . 1).sourceCIDRs }}
{{- $_ := set $variables "LICTOR_SOURCE_CIDRS" (join "," .) }}
{{- end }}
{{- range $name, $field := dict "POD_NAME" "metadata.name" "POD_NAMESPACE" "metadata.namespace" "POD_UID" "metadata.uid" "POD_IP" "status.podIP" "NODE_NAME" "spec.nodeName" }}
- {name: {{ $name }}, valueFrom: {fieldRef: {fieldPath: {{ $field }}}}}
{{- end }}
{{- range $name, $value := $variables }}
- {name: {{ $name }}, value: {{ quote $value }}}
{{- end }}
{{- end }}
