{{/* Settings of the operator, as JSON. operator/base/src/config.rs documents each key. */}}
{{- define "lictor.operatorConfig" -}}
{{- $global := .Values.global }}
{{- $inject := .Values.connectInject }}
{{- $proxy := $inject.sidecarProxy }}
{{- $sync := .Values.syncCatalog }}
{{- $sidecar := dict
  "image" (include "lictor.image" (list . "lictor-sidecar"))
  "imagePullPolicy" $global.imagePullPolicy
  "imagePullSecrets" (include "lictor.secretNames" $proxy.imagePullSecrets | fromYamlArray)
  "metrics" (dict
    "enabled" (ternary $global.metrics.enabled $inject.metrics.defaultEnabled (eq (toString $inject.metrics.defaultEnabled) "-"))
    "address" $inject.metrics.address
    "port" (int $inject.metrics.defaultPrometheusScrapePort)
    "path" $inject.metrics.defaultPrometheusScrapePath
    "merging" $inject.metrics.defaultEnableMerging)
  "lifecycle" (dict
    "drainListeners" $proxy.lifecycle.defaultEnableShutdownDrainListeners
    "shutdownGracePeriodSeconds" (int $proxy.lifecycle.defaultShutdownGracePeriodSeconds)
    "gracefulPort" (int $proxy.lifecycle.defaultGracefulPort)
    "gracefulShutdownPath" $proxy.lifecycle.defaultGracefulShutdownPath
    "gracefulStartupPath" $proxy.lifecycle.defaultGracefulStartupPath)
  "transparentProxy" (dict
    "enabled" $inject.transparentProxy.defaultEnabled
    "overwriteProbes" $inject.transparentProxy.defaultOverwriteProbes)
  "startupFailureSeconds" (int $proxy.defaultStartupFailureSeconds | default 600)
  "livenessFailureSeconds" (int $proxy.defaultLivenessFailureSeconds)
  "concurrency" (int $proxy.concurrency)
  "postQuantum" $proxy.postQuantum
  "logLevel" $global.logLevel
  "logJson" $global.logJSON
  "resources" (include "lictor.resources" $proxy.resources | fromYaml) }}
{{- if ($inject.cni).enabled }}
{{- $_ := set $sidecar.transparentProxy "cni" true }}
{{- end }}
{{- $config := dict
  "namespace" .Release.Namespace
  "fullname" (include "lictor.fullname" .)
  "cluster" $inject.cluster
  "datacenter" $global.datacenter
  "domain" $global.domain
  "servers" (dict
    "name" (include "lictor.serverName" .)
    "makeKeys" (or (empty $global.tls.caCert.secretName) (empty $global.gossipEncryption.secretName)))
  "logLevel" $global.logLevel
  "logJson" $global.logJSON
  "webhook" (dict "listen" (printf "[::]:%d" (int $inject.webhookPort)))
  "inject" (dict
    "default" $inject.default
    "allowedNamespaces" (include "lictor.allowed" (list $inject.k8sAllowNamespaces $inject.enabled) | fromYamlArray)
    "namespaceSelector" (include "lictor.namespaceSelector" . | fromYaml | include "lictor.selectorText")
    "excludedNamespaces" $inject.k8sDenyNamespaces
    "closedNamespaces" $inject.networkPolicy.namespaces
    "adminNamespaces" .Values.crds.adminNamespaces
    "namespaceSuffix" $inject.addK8SNamespaceSuffix
    "ignoreConsulAnnotations" (not $inject.consulAnnotations)
    "allowByDefault" (eq .Values.mesh.defaultIntention "allow"))
  "sidecar" $sidecar
  "dns" (dict "manage" .Values.dns.coredns.manage)
  "syncCatalog" (dict
    "enabled" $sync.enabled
    "default" $sync.default
    "prefix" $sync.consulPrefix
    "tag" ($sync.k8sTag | default "k8s")
    "node" $sync.consulNodeName
    "namespaceSuffix" $sync.addK8SNamespaceSuffix
    "nodePortSyncType" $sync.nodePortSyncType
    "clusterIpServices" $sync.syncClusterIPServices
    "loadBalancerEndpoints" $sync.syncLoadBalancerEndpoints
    "allowedNamespaces" (include "lictor.allowed" (list $sync.k8sAllowNamespaces true) | fromYamlArray)
    "deniedNamespaces" $sync.k8sDenyNamespaces) }}
{{- /* Older operators reject these keys, so they are omitted unless they are needed. */}}
{{- if and $global.enableConsulNamespaces $inject.enabled }}
{{- $_ := set $config.inject "qualifiedNames" true }}
{{- end }}
{{- if eq (toString $inject.transparentProxy.defaultCallerAddress) "false" }}
{{- $_ := set $sidecar.transparentProxy "callerAddress" false }}
{{- end }}
{{- with $inject.hookSources }}
{{- $_ := set $sidecar "hookSources" . }}
{{- end }}
{{- with include "lictor.cniNamespace" . }}
{{- $_ := set $config "cniNamespace" . }}
{{- end }}
{{- with include "lictor.generatedKeySecret" . }}
{{- $_ := set $config.servers "encryptionKeySecret" . }}
{{- end }}
{{- if $global.federation.enabled }}
{{- $_ := set $config.servers "federated" true }}
{{- end }}
{{- if $global.peering.enabled }}
{{- $_ := set $config "peering" (include "lictor.peeringConfig" . | fromJson) }}
{{- end }}
{{- if .Values.gatewayAPI.enabled }}
{{- $_ := set $config "gatewayApi" (include "lictor.gatewayConfig" . | fromJson) }}
{{- else if .Values.gatewayAPI.meshRoutes }}
{{- $_ := set $config "gatewayApi" (dict "meshRoutes" true) }}
{{- end }}
{{- if not (include "lictor.replacesPods" .) }}
{{- $_ := set $config.inject "keepUnprotectedPods" true }}
{{- end }}
{{- if not (include "lictor.on" (list . .Values.server.enabled)) }}
{{- $https := include "lictor.externalServers" (list . "httpsPort") | splitList "," }}
{{- $grpc := include "lictor.externalServers" (list . "grpcPort") }}
{{- $_ := set $config "servers" (dict "name" $config.servers.name "makeKeys" false "external" true "https" $https "grpc" $grpc) }}
{{- end }}
{{- if .Values.server.keysSecret }}
{{- $_ := set $config.servers "makeKeys" false }}
{{- end }}
{{- with $inject.audience }}
{{- $_ := set $config "audience" . }}
{{- end }}
{{- include "lictor.withoutNulls" $config }}
{{- $_ := set $sidecar "runAsUser" (empty $global.openshift.enabled | ternary 65532 nil) }}
{{- toPrettyJson $config }}
{{- end }}

{{/* Not empty if the operator replaces unprotected pods. Values reused from an older release lack the setting. */}}
{{- define "lictor.replacesPods" -}}
{{- if ne (toString .Values.connectInject.replaceUnprotectedPods) "false" }}true{{ end }}
{{- end }}

{{/* Namespaces that are allowed, as a YAML list: (list NAMESPACES IS_ON). An empty list allows all namespaces, so
the invalid name "-" is used to allow none. */}}
{{- define "lictor.allowed" -}}
{{- $namespaces := index . 0 }}
{{- if not (and $namespaces (index . 1)) }}
{{- $namespaces = list "-" }}
{{- else if has "*" $namespaces }}
{{- $namespaces = list }}
{{- end }}
{{- toYaml $namespaces }}
{{- end }}
