{{/* Agent configuration of the servers, as JSON; `server.extraConfig` overrides it. */}}
{{- define "lictor.serverConfig" -}}
{{- $global := .Values.global }}
{{- $server := .Values.server }}
{{- $replicas := int $server.replicas }}
{{- $expect := int $server.bootstrapExpect | default $replicas }}
{{- $any := or (and $global.dualStack.enabled "::") "0.0.0.0" }}
{{- $host := include "lictor.serverHost" . }}
{{- /* Quotas limit the stored data, but pod registrations may exceed them. extraConfig can raise them. */}}
{{- $config := dict
  "server" true
  "bootstrap_expect" $expect
  "datacenter" $global.datacenter
  "domain" $global.domain
  "data_dir" "/data"
  "log_level" $global.logLevel
  "log_json" $global.logJSON
  "bind_addr" $any
  "addresses" (dict
    "http" "127.0.0.1 unix:///data/http.sock"
    "https" $any
    "grpc_tls" $any
    "dns" (or (and $global.dualStack.enabled "0.0.0.0 ::") "0.0.0.0"))
  "ports" (dict "server" 8300 "serf_lan" 8301 "serf_wan" -1 "http" 8500 "https" 8501 "grpc" -1 "grpc_tls" 8503 "dns" 8600)
  "tls" (dict
    "auto" true
    "auto_names" (concat (list $host (printf "%s.cluster.local" $host)) ($global.tls.serverAdditionalDNSSANs | default list) ($global.tls.serverAdditionalIPSANs | default list))
    "internal_rpc" (dict
      "ca_file" "/etc/lictor-keys/ca.pem"
      "cert_file" "/etc/lictor-keys/server.pem"
      "key_file" "/etc/lictor-keys/server-key.pem"
      "verify_incoming" true
      "verify_outgoing" true
      "verify_server_hostname" true))
  "disable_keyring_file" true
  "kubernetes" (dict
    "enabled" true
    "namespace" .Release.Namespace
    "roots_config_map" "lictor-roots"
    "operator_service_account" (printf "%s/%s-operator" .Release.Namespace (include "lictor.fullname" .)))
  "acl" (dict "enabled" true "default_policy" "deny")
  "limits" (dict
    "quotas" (dict "kv_bytes" 67108864 "nodes" 10000 "services" 100000 "checks" 100000 "sessions" 10000)
    "request_limits" (dict
      "mode" $server.limits.requestLimits.mode
      "read_rate" (int64 $server.limits.requestLimits.readRate)
      "write_rate" (int64 $server.limits.requestLimits.writeRate)))
  "connect" (dict "ca_config" (dict "leaf_cert_ttl" "24h"))
  "default_intention_policy" .Values.mesh.defaultIntention }}
{{- if gt $replicas 1 }}
{{- /* Servers find each other through the API server, because cluster DNS caches outdated pod addresses. */}}
{{- $labels := include "lictor.selector" (list . "server") | fromYaml | dict "matchLabels" | include "lictor.selectorText" }}
{{- $pods := printf "provider=k8s namespace=%s label_selector=\"%s\"" .Release.Namespace $labels }}
{{- $_ := set $config "retry_join" (list $pods) }}
{{- /* A failed server stays a voter, because its pod returns under the same name. */}}
{{- $_ := set $config "autopilot" (dict "min_quorum" $replicas) }}
{{- end }}
{{- if $global.federation.enabled }}
{{- $config = mergeOverwrite $config (include "lictor.federationConfig" . | fromJson) }}
{{- end }}
{{- with include "lictor.bootstrapTokenSecret" . }}
{{- $_ := set $config.kubernetes "bootstrap_token_secret" . }}
{{- with $global.acls.bootstrapToken.secretKey }}
{{- $_ := set $config.kubernetes "bootstrap_token_key" . }}
{{- end }}
{{- if $global.acls.bootstrapToken.secretName }}
{{- $_ := set $config.kubernetes "enforce_bootstrap_token" true }}
{{- end }}
{{- end }}
{{- if $global.acls.authMethod.enabled }}
{{- $_ := set $config.kubernetes "auth_method" $global.acls.authMethod.name }}
{{- end }}
{{- with include "lictor.caBackupSecret" . }}
{{- $_ := set $config.kubernetes "ca_backup_secret" . }}
{{- end }}
{{- if .Values.server.identifyCallers }}
{{- $_ := set $config.kubernetes "identify_callers" true }}
{{- end }}
{{- with .Values.connectInject.audience }}
{{- $_ := set $config.kubernetes "audience" . }}
{{- end }}
{{- with $global.recursors }}
{{- $_ := set $config "recursors" . }}
{{- end }}
{{- if $global.tls.enableAutoEncrypt }}
{{- $_ := set $config "auto_encrypt" (dict "allow_tls" true) }}
{{- end }}
{{- if include "lictor.serverMetrics" . }}
{{- $_ := set $config "telemetry" (dict "prometheus_retention_time" $global.metrics.agentMetricsRetentionTime "disable_hostname" true) }}
{{- end }}
{{- if include "lictor.on" (list . .Values.ui.enabled) }}
{{- $_ := set $config "ui_config" (include "lictor.uiConfig" .Values.ui | fromJson) }}
{{- end }}
{{- if $server.auditLogs.enabled }}
{{- $sinks := dict }}
{{- range $server.auditLogs.sinks }}
{{- $name := toString (.name | default "audit") }}
{{- $path := toString .path | clean }}
{{- if hasKey $sinks $name }}
{{- fail (printf "server.auditLogs.sinks has the name %q twice: give each sink its own name" $name) }}
{{- else if not (regexMatch "^(/consul)?/data/|^/dev/std(out|err)$" $path) }}
{{- fail (printf "server.auditLogs.sinks: the servers cannot write to %q; use a file under /data, or /dev/stdout" $path) }}
{{- end }}
{{- /* Consul's chart mounts the volume at /consul/data. */}}
{{- $_ := set $sinks $name (set (omit . "name") "path" (trimPrefix "/consul" $path)) }}
{{- end }}
{{- $_ := set $config "audit" (dict "enabled" true "sink" $sinks) }}
{{- end }}
{{- $extra := include "lictor.yaml" (list . "server.extraConfig" $server.extraConfig "map") | fromYaml }}
{{- $config = mergeOverwrite $config $extra }}
{{- /* Set last, so that a null in extraConfig cannot turn off encryption. */}}
{{- if include "lictor.encryptionKeySecret" . }}
{{- $_ := set $config "connect" (set ($config.connect | default dict) "ca_encryption_key_file" "/etc/lictor-encryption/keys") }}
{{- end }}
{{- include "lictor.withoutNulls" $config }}
{{- toPrettyJson $config -}}
{{- end }}

{{/* Additional configuration for external servers, as a JSON printf format. The placeholders are the API server's CA
and a token. */}}
{{- define "lictor.elsewhereConfig" -}}
{{- $external := .Values.externalServers }}
{{- $any := or (and .Values.global.dualStack.enabled "::") "0.0.0.0" }}
{{- $config := dict
  "addresses" (dict "https" $any "grpc_tls" $any)
  "ports" (dict "https" (int $external.httpsPort) "grpc_tls" (int $external.grpcPort))
  "tls" (dict "auto" true "auto_names" (compact (list $external.tlsServerName)) "grpc" (dict "verify_incoming" false))
  "kubernetes" (dict
    "namespace" .Release.Namespace
    "operator_service_account" (printf "%s/%s-operator" .Release.Namespace (include "lictor.fullname" .))
    "require_checkpoint" true
    "host" $external.k8sAuthMethodHost
    "ca_cert" "%[1]q"
    "service_account_jwt" "%[2]q") }}
{{- with include "lictor.caBackupSecret" . }}
{{- $_ := set $config.kubernetes "ca_backup_secret" . }}
{{- end }}
{{- if .Values.server.identifyCallers }}
{{- $_ := set $config.kubernetes "identify_callers" true }}
{{- end }}
{{- with .Values.connectInject.audience }}
{{- $_ := set $config.kubernetes "audience" . }}
{{- end }}
{{- if .Values.global.acls.authMethod.enabled }}
{{- $_ := set $config.kubernetes "auth_method" .Values.global.acls.authMethod.name }}
{{- end }}
{{- toPrettyJson $config | replace "\"%" "%" | replace "]q\"" "]q" }}
{{- end }}

{{/* The servers' settings for the web UI, as JSON, derived from the `ui` values. */}}
{{- define "lictor.uiConfig" -}}
{{- $config := dict "enabled" true }}
{{- if and .metrics.enabled .metrics.baseURL }}
{{- $_ := set $config "metrics_provider" "prometheus" }}
{{- $_ := set $config "metrics_proxy" (dict "base_url" .metrics.baseURL) }}
{{- end }}
{{- with .dashboardURLTemplates.service }}
{{- $_ := set $config "dashboard_url_templates" (dict "service" .) }}
{{- end }}
{{- toJson $config }}
{{- end }}

{{/* "true" if the servers export metrics. */}}
{{- define "lictor.serverMetrics" -}}
{{- $metrics := .Values.global.metrics }}
{{- if or (and $metrics.enabled $metrics.enableAgentMetrics) (and .Values.monitoring.monitors .Values.monitoring.serverToken.secretName) }}true{{ end }}
{{- end }}

{{/* The name of the Secret with the copy of the mesh CA, or nothing. */}}
{{- define "lictor.caBackupSecret" -}}
{{- if and .Values.server.caBackup (not (include "lictor.isSecondary" .)) }}{{ include "lictor.fullname" . }}-ca-backup{{ end }}
{{- end }}
