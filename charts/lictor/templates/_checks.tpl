{{/* Checks of the values that the schema cannot make. Helm stops at a schema error before it renders any template, so
unknown keys are checked here too, and one run reports them together with the unsupported keys. */}}

{{/* Completes and converts .Values in place, and collects messages in .Values.report. Fails with all errors. */}}
{{- define "lictor.prepareValues" -}}
{{- $given := deepCopy .Values.AsMap }}
{{- $_ := set .Values.AsMap "report" (dict "errors" list "notes" list "differences" list) }}
{{- include "lictor.restoreDefaults" . }}
{{- include "lictor.applyDeprecated" . }}
{{- include "lictor.dropDisabledGateways" . }}
{{- include "lictor.convertConsulValues" . }}
{{- include "lictor.applyProfile" (list . $given) }}
{{- include "lictor.applyProtection" . }}
{{- include "lictor.noteUnusedNamespaces" (list . $given) }}
{{- include "lictor.prepareGatewayAPI" (list . $given) }}
{{- include "lictor.checkKeys" (list . $given) }}
{{- include "lictor.prepareGateways" . }}
{{- include "lictor.prepareFederation" . }}
{{- if and (dig "server" "caBackup" nil $given) (include "lictor.isSecondary" .) }}
{{- include "lictor.note" (list . "server.caBackup is ignored: a secondary datacenter gets its CA from the primary") }}
{{- end }}
{{- include "lictor.checkPeering" . }}
{{- include "lictor.checkServers" . }}
{{- with .Values.report.errors }}
{{- fail (printf "these values are not supported; change or remove them:\n  %s\n" (join "\n  " .)) }}
{{- end }}
{{- include "lictor.noteConsulDefaults" . }}
{{- end }}

{{/* Reports the keys of refused.yaml that are in use, and unknown keys: (list . VALUES_AS_GIVEN). */}}
{{- define "lictor.checkKeys" -}}
{{- $root := index . 0 }}
{{- $table := $root.Files.Get "refused.yaml" | fromYaml }}
{{- range $path, $entry := $table.rejected }}
{{- with include "lictor.reasonIfUsed" (list $root $path $entry) }}
{{- include "lictor.reject" (list $root (printf "%s: %s" $path .)) }}
{{- end }}
{{- end }}
{{- $explained := list }}
{{- range $path, $entry := $table.ignored }}
{{- with include "lictor.reasonIfUsed" (list $root $path $entry) }}
{{- include "lictor.note" (list $root (printf "%s is ignored: %s" $path .)) }}
{{- $explained = append $explained $path }}
{{- end }}
{{- end }}
{{- $listed := concat (keys $table.rejected $table.ignored) $table.unneeded }}
{{- $unneeded := $table.unneeded }}
{{- range $block, $known := ($root.Files.Get "values.index.json" | fromJson).blocks }}
{{- $values := index $ 1 }}
{{- range splitList "." $block | compact }}
{{- $values = get (kindIs "map" $values | ternary $values dict) . }}
{{- end }}
{{- range $key, $value := kindIs "map" $values | ternary $values dict }}
{{- $path := list $block $key | compact | join "." }}
{{- if or (has $key $known) (has $path $listed) (kindIs "invalid" $value) }}
{{- else if not (include "lictor.isParentOfAny" (list $path $listed)) }}
{{- include "lictor.reject" (list $root (include "lictor.unknownKey" (list $path $key $known))) }}
{{- else if not (include "lictor.isParentOfAny" (list $path $explained)) }}
{{- /* Settings of an unsupported feature that is not turned on, such as telemetryCollector.replicas. */}}
{{- $unneeded = append $unneeded $path }}
{{- end }}
{{- end }}
{{- end }}
{{- $inUse := list }}
{{- range $unneeded }}
{{- if include "lictor.isSet" (list $root .) }}
{{- $inUse = append $inUse . }}
{{- end }}
{{- end }}
{{- with $inUse }}
{{- include "lictor.note" (list $root (printf "ignored, because lictor does not need them: %s" (sortAlpha . | join ", "))) }}
{{- end }}
{{- end }}

{{/* The reason of an entry in refused.yaml if the entry applies, otherwise empty: (list . "a.b.c" ENTRY). */}}
{{- define "lictor.reasonIfUsed" -}}
{{- $entry := index . 2 }}
{{- if kindIs "map" $entry }}
{{- $accepted := list "" "null" }}
{{- range $entry.except }}
{{- $accepted = append $accepted (toJson .) }}
{{- end }}
{{- $applies := or (not $entry.onlyWith) (include "lictor.isSet" (list (index . 0) $entry.onlyWith)) }}
{{- if and $applies (not (has (include "lictor.at" .) $accepted)) }}{{ $entry.reason }}{{ end }}
{{- else if include "lictor.isSet" . }}
{{- $entry }}
{{- end }}
{{- end }}

{{/* Not empty if one of the paths lies below the first path: (list "a.b" PATHS). */}}
{{- define "lictor.isParentOfAny" -}}
{{- range index . 1 }}
{{- if hasPrefix (printf "%s." (index $ 0)) . }}true{{ end }}
{{- end }}
{{- end }}

{{/* Error message for an unknown key: (list "a.b.c" "c" KEYS_OF_THE_BLOCK). */}}
{{- define "lictor.unknownKey" -}}
{{- $advice := "check its spelling and indentation against values.yaml" }}
{{- range index . 2 }}
{{- if eq (lower .) (index $ 1 | lower | replace "_" "" | replace "-" "") }}
{{- $advice = printf "did you mean %s?" . }}
{{- end }}
{{- end }}
{{- printf "%s: unknown key; %s" (index . 0) $advice }}
{{- end }}

{{/* Checks that either in-cluster servers or external servers are configured. */}}
{{- define "lictor.checkServers" -}}
{{- $inCluster := include "lictor.on" (list . .Values.server.enabled) }}
{{- $external := .Values.externalServers }}
{{- if and $inCluster $external.enabled }}
{{- include "lictor.reject" (list . "server.enabled and externalServers.enabled are both on: turn off one of them") }}
{{- else if not (or $inCluster (and $external.enabled $external.hosts)) }}
{{- include "lictor.reject" (list . "there are no servers: turn on server.enabled, or externalServers.enabled with externalServers.hosts") }}
{{- end }}
{{- if and .Values.server.encryptionKeySecret (not $inCluster) }}
{{- include "lictor.reject" (list . "server.encryptionKeySecret needs server.enabled: set connect.ca_encryption_key_file on the external servers instead") }}
{{- end }}
{{- if and $external.enabled (not $external.k8sAuthMethodHost) }}
{{- include "lictor.reject" (list . "externalServers.k8sAuthMethodHost is missing: set it to the URL at which the servers reach this cluster's API server, as https://HOST:PORT") }}
{{- end }}
{{- if and .Values.dns.coredns.manage (not (and $inCluster (include "lictor.on" (list . .Values.dns.enabled)))) }}
{{- include "lictor.reject" (list . "dns.coredns.manage needs server.enabled and dns.enabled, because cluster DNS forwards queries only to servers in this cluster") }}
{{- end }}
{{- if $inCluster }}
{{- include "lictor.checkInClusterServers" . }}
{{- else if .Values.global.acls.storeBootstrapToken }}
{{- include "lictor.reject" (list . "global.acls.storeBootstrapToken needs servers in this cluster: remove the value, and run `lictor acl bootstrap` on an external server") }}
{{- end }}
{{- end }}

{{- define "lictor.checkInClusterServers" -}}
{{- $server := .Values.server }}
{{- $replicas := int $server.replicas }}
{{- if not (has $replicas (list 1 3 5)) }}
{{- include "lictor.reject" (list . (printf "server.replicas is %d: use 1, 3 or 5; an even number of servers tolerates no more failures than the odd number below it" $replicas)) }}
{{- end }}
{{- if lt (int $server.bootstrapExpect | default $replicas) $replicas }}
{{- include "lictor.reject" (list . "server.bootstrapExpect is less than server.replicas: the servers could form two separate clusters; set it to 0") }}
{{- end }}
{{- $tls := .Values.global.tls }}
{{- if ne (empty $tls.caCert.secretName) (and (empty $tls.caKey.secretName) (empty $server.serverCert.secretName)) }}
{{- include "lictor.reject" (list . "set global.tls.caCert together with global.tls.caKey or server.serverCert, or set none of them") }}
{{- end }}
{{- if and (include "lictor.uiService" .) .Values.ui.ingress.enabled (not .Values.ui.ingress.hosts) }}
{{- include "lictor.reject" (list . "ui.ingress.enabled needs ui.ingress.hosts: [{host: NAME}]") }}
{{- end }}
{{- include "lictor.checkManagedSettings" . }}
{{- include "lictor.checkInstalledServers" . }}
{{- end }}

{{/* Rejects the keys in `server.extraConfig` that the chart's other objects rely on. The comparison ignores case and
underscores in keys, as the agent does. */}}
{{- define "lictor.checkManagedSettings" -}}
{{- $managed := dict
  "acl.defaultpolicy" "" "acl.enabled" "" "addresses" "" "bindaddr" "global.dualStack.enabled" "bootstrap" "server.replicas"
  "bootstrapexpect" "server.bootstrapExpect" "clientaddr" "" "datacenter" "global.datacenter" "datadir" ""
  "disablekeyringfile" "" "domain" "global.domain" "encrypt" "global.gossipEncryption" "kubernetes" "" "nodename" ""
  "ports" "" "retryjoin" "" "server" "" "tls.auto" "" "tls.autonames" "global.tls.serverAdditionalDNSSANs"
  "tls.internalrpc" "global.tls.caCert" }}
{{- if .Values.global.federation.enabled }}
{{- $primary := "global.federation.primaryDatacenter" }}
{{- $join := "global.federation.joinAddresses" }}
{{- $managed = merge $managed (dict
  "acl.enabletokenreplication" "" "acldatacenter" $primary "primarydatacenter" $primary "retryjoinwan" $join "startjoinwan" $join) }}
{{- end }}
{{- range $key, $value := include "lictor.yaml" (list . "server.extraConfig" .Values.server.extraConfig "map") | fromYaml }}
{{- $keys := list $key }}
{{- range $inner, $_ := kindIs "map" $value | ternary $value dict }}
{{- $keys = append $keys (printf "%s.%s" $key $inner) }}
{{- end }}
{{- range $keys }}
{{- $plain := . | lower | replace "_" "" }}
{{- if hasKey $managed $plain }}
{{- $use := get $managed $plain }}
{{- $advice := empty $use | ternary "the chart manages this setting" (printf "use %s" $use) }}
{{- include "lictor.reject" (list $ (printf "server.extraConfig cannot set %s: %s" . $advice)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
