{{/* WAN federation of the chart's servers with other datacenters. See docs/kubernetes/datacenters.md. */}}

{{/* "true" if the servers belong to a secondary datacenter. */}}
{{- define "lictor.isSecondary" -}}
{{- $global := .Values.global }}
{{- $primary := $global.federation.primaryDatacenter | default $global.datacenter }}
{{- if and $global.federation.enabled (ne (lower $primary) $global.datacenter) }}true{{ end }}
{{- end }}

{{/* Points the key values that name no Secret at the federation Secret, and checks the result. */}}
{{- define "lictor.prepareFederation" -}}
{{- $global := .Values.global }}
{{- $federation := $global.federation }}
{{- if not $federation.enabled }}
{{- range list "global.federation.secretName" "global.federation.joinAddresses" "global.acls.replicationToken.secretName" }}
{{- $value := $.Values.AsMap }}
{{- range splitList "." . }}
{{- $value = get $value . }}
{{- end }}
{{- if $value }}
{{- include "lictor.reject" (list $ (printf "%s needs global.federation.enabled: set that to true, or remove the value" .)) }}
{{- end }}
{{- end }}
{{- if $federation.primaryDatacenter }}
{{- include "lictor.note" (list . "global.federation.primaryDatacenter is ignored: it needs global.federation.enabled") }}
{{- end }}
{{- else if not (include "lictor.on" (list . .Values.server.enabled)) }}
{{- include "lictor.reject" (list . "global.federation.enabled needs servers in this cluster: remove the value, and federate the external servers as in docs/vms/datacenters.md") }}
{{- else }}
{{- include "lictor.useFederationSecret" . }}
{{- include "lictor.checkFederation" . }}
{{- if include "lictor.isSecondary" . }}
{{- include "lictor.checkSecondary" . }}
{{- else if or $federation.secretName $global.acls.replicationToken.secretName }}
{{- include "lictor.checkPrimaryIsIntended" . }}
{{- end }}
{{- end }}
{{- end }}

{{- define "lictor.useFederationSecret" -}}
{{- $global := .Values.global }}
{{- with $secret := $global.federation.secretName }}
{{- $blocks := dict "caCert" $global.tls.caCert "gossipEncryptionKey" $global.gossipEncryption }}
{{- if include "lictor.isSecondary" $ }}
{{- $_ := set $blocks "replicationToken" $global.acls.replicationToken }}
{{- end }}
{{- range $key, $block := $blocks }}
{{- if not $block.secretName }}
{{- $_ := set $block "secretName" $secret }}
{{- $_ := set $block "secretKey" $key }}
{{- end }}
{{- end }}
{{- if not (or $global.tls.caKey.secretName $.Values.server.serverCert.secretName) }}
{{- $_ := set $.Values.server.serverCert "secretName" $secret }}
{{- end }}
{{- end }}
{{- end }}

{{/* Checks that apply to a primary and to a secondary. */}}
{{- define "lictor.checkFederation" -}}
{{- $server := .Values.server }}
{{- if and $server.networkPolicy.enabled (not $server.networkPolicy.otherDatacenters) }}
{{- include "lictor.reject" (list . "server.networkPolicy.enabled blocks federation: list the other datacenters' servers in server.networkPolicy.otherDatacenters, as in [{ipBlock: {cidr: 10.0.0.0/24}}]") }}
{{- end }}
{{- if and (include "lictor.serverSecrets" .) (hasKey ($server.extraEnvironmentVars | default dict) "CONSUL_LOCAL_CONFIG") }}
{{- include "lictor.reject" (list . "server.extraEnvironmentVars cannot set CONSUL_LOCAL_CONFIG, which holds the federation's secrets: use server.extraConfig") }}
{{- end }}
{{- end }}

{{/* Checks a primary that has a secondary's values. An accidental second primary would create its own mesh CA and ACL
data. A promoted secondary keeps its Secret, so that alone is no error. */}}
{{- define "lictor.checkPrimaryIsIntended" -}}
{{- $global := .Values.global }}
{{- if not $global.federation.primaryDatacenter }}
{{- include "lictor.reject" (list . (printf "global.federation.primaryDatacenter is missing: set it to the name of the primary datacenter, or to %s if this is the primary" $global.datacenter)) }}
{{- else if $global.federation.joinAddresses }}
{{- include "lictor.reject" (list . (printf "global.datacenter and global.federation.primaryDatacenter are both %s: give a secondary its own name in global.datacenter, or remove global.federation.joinAddresses if this is the primary" $global.datacenter)) }}
{{- else if $global.acls.replicationToken.secretName }}
{{- include "lictor.note" (list . "global.acls.replicationToken is ignored: a primary datacenter replicates nothing") }}
{{- end }}
{{- end }}

{{- define "lictor.checkSecondary" -}}
{{- $global := .Values.global }}
{{- if not $global.federation.joinAddresses }}
{{- include "lictor.reject" (list . "global.federation.joinAddresses is missing: list the addresses of the primary datacenter's servers") }}
{{- end }}
{{- /* Keys that the operator generates would differ from the primary's. */}}
{{- $missing := list }}
{{- range $path, $block := dict "global.acls.replicationToken" $global.acls.replicationToken "global.gossipEncryption" $global.gossipEncryption "global.tls.caCert" $global.tls.caCert }}
{{- if not $block.secretName }}
{{- $missing = append $missing $path }}
{{- end }}
{{- end }}
{{- with $missing }}
{{- include "lictor.reject" (list $ (printf "global.federation.secretName is missing: create the Secret as in docs/kubernetes/datacenters.md, or name a Secret in %s" (join ", " .))) }}
{{- end }}
{{- /* Replication would delete a management token that the servers create themselves. */}}
{{- range $path, $value := dict "global.acls.bootstrapToken.secretName" $global.acls.bootstrapToken.secretName "global.acls.storeBootstrapToken" $global.acls.storeBootstrapToken }}
{{- if $value }}
{{- include "lictor.reject" (list $ (printf "%s does not work in a secondary datacenter: remove the value, and use a management token of the primary" $path)) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The servers' federation settings, as JSON. */}}
{{- define "lictor.federationConfig" -}}
{{- $federation := .Values.global.federation }}
{{- $config := dict "ports" (dict "serf_wan" 8302) }}
{{- with $federation.joinAddresses }}
{{- $_ := set $config "retry_join_wan" . }}
{{- end }}
{{- if include "lictor.isSecondary" . }}
{{- $_ := set $config "primary_datacenter" (lower $federation.primaryDatacenter) }}
{{- $_ := set $config "acl" (dict "enable_token_replication" true) }}
{{- end }}
{{- toJson $config }}
{{- end }}

{{/* The value of CONSUL_LOCAL_CONFIG, or empty if the servers need none. Kubelet replaces its references with the
values from Secrets, which therefore appear in neither a ConfigMap nor an argument. */}}
{{- define "lictor.serverSecrets" -}}
{{- if include "lictor.isSecondary" . -}}
{"encrypt": "$(GOSSIP_KEY)", "acl": {"tokens": {"replication": "$(REPLICATION_TOKEN)"}}}
{{- else if .Values.global.federation.secretName -}}
{"encrypt": "$(GOSSIP_KEY)"}
{{- end }}
{{- end }}
