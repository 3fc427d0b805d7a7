{{/* Rejects a scale-down of servers that do not leave Raft before they exit, because the remaining servers would lose
the quorum. Also rejects values that drop the servers' encryption key. The cluster read can fail a render, but never
changes the rendered objects. */}}
{{- define "lictor.checkInstalledServers" -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-server" (include "lictor.fullname" .)) }}
{{- with include "lictor.encryptionKeyError" (list . $live) }}
{{- include "lictor.reject" (list $ .) }}
{{- end }}
{{- with include "lictor.scaleDownError" (list $live .Values.server.replicas) }}
{{- include "lictor.reject" (list $ .) }}
{{- end }}
{{- end }}

{{/* The error message if the scale-down is unsafe, otherwise empty: (list LIVE_STATEFULSET WANTED_REPLICAS). */}}
{{- define "lictor.scaleDownError" -}}
{{- $live := index . 0 | default dict }}
{{- $wanted := index . 1 | int }}
{{- $running := dig "spec" "replicas" 0 $live | int }}
{{- $marker := dig "spec" "template" "metadata" "annotations" "lictor.dev/leaves-on-scale-down" "" $live }}
{{- if and $wanted (gt $running $wanted) (not $marker) }}
{{- $odd := add 1 (mul 2 (div $running 2)) }}
{{- printf "server.replicas is %d, but the %d installed servers run a version that loses the quorum in a scale-down: upgrade with server.replicas=%d first, wait until all servers have restarted, and then lower the value" $wanted $running $odd }}
{{- end }}
{{- end }}
