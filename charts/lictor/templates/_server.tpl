{{/* Helpers for the server pods. */}}

{{/* Not empty if the release has exactly one server. */}}
{{- define "lictor.hasOneServer" -}}
{{- if and (include "lictor.on" (list . .Values.server.enabled)) (eq (int .Values.server.replicas) 1) }}true{{ end }}
{{- end }}

{{/* Prefers a separate node for each server. */}}
{{- define "lictor.serversApart" -}}
podAntiAffinity:
  preferredDuringSchedulingIgnoredDuringExecution:
    - weight: 100
      podAffinityTerm:
        topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels: {{- include "lictor.selector" (list . "server") | nindent 12 }}
{{- end }}

{{/* Name of the Secret in which the servers keep the first management token. Empty if they keep none, as in a
secondary datacenter. The chart has no default for manageSystemACLs, so that value is true only if the user has set it. */}}
{{- define "lictor.bootstrapTokenSecret" -}}
{{- $acls := .Values.global.acls }}
{{- if and (include "lictor.on" (list . .Values.server.enabled)) (not (include "lictor.isSecondary" .)) }}
{{- if $acls.bootstrapToken.secretName }}
{{- $acls.bootstrapToken.secretName }}
{{- else if or $acls.storeBootstrapToken (eq (toString $acls.manageSystemACLs) "true") }}
{{- include "lictor.fullname" . }}-bootstrap-acl-token
{{- end }}
{{- end }}
{{- end }}

{{/* Sources of the projected volume with the servers' keys: ca.pem, server.pem, server-key.pem and gossip.json.
gossip.json is omitted if the values supply the gossip key. Files that the values do not supply come from the Secret that
the operator creates, and the pods wait for that Secret. */}}
{{- define "lictor.serverKeys" -}}
{{- $ca := .Values.global.tls.caCert }}
{{- $key := .Values.global.tls.caKey }}
{{- $certificate := .Values.server.serverCert.secretName }}
{{- $own := list }}
{{- if $ca.secretName }}
{{- $authority := $ca.secretKey | default "tls.crt" }}
- secret: {name: {{ $ca.secretName }}, items: [{key: {{ $authority }}, path: ca.pem}{{ if not $certificate }}, {key: {{ $authority }}, path: server.pem}{{ end }}]}
{{- if $certificate }}
- secret: {name: {{ $certificate }}, items: [{key: tls.crt, path: server.pem}, {key: tls.key, path: server-key.pem}]}
{{- else }}
- secret: {name: {{ $key.secretName }}, items: [{key: {{ $key.secretKey | default "tls.key" }}, path: server-key.pem}]}
{{- end }}
{{- else }}
{{- $own = list "ca.pem" "server.pem" "server-key.pem" }}
{{- end }}
{{- if not .Values.global.gossipEncryption.secretName }}
{{- $own = append $own "gossip.json" }}
{{- end }}
{{- with $own }}
- secret:
    name: {{ $.Values.server.keysSecret | default (printf "%s-server-keys" (include "lictor.fullname" $)) }}
    items:
      {{- range . }}
      - {key: {{ . }}, path: {{ . }}}
      {{- end }}
{{- end }}
{{- end }}
