{{/* Support for the values in deprecated.yaml. */}}

{{/* Copies deprecated values to their replacements in .Values, which all templates share. It has to run before any
template reads a value. */}}
{{- define "lictor.applyDeprecated" -}}
{{- $values := .Values.AsMap }}
{{- $table := .Files.Get "deprecated.yaml" | fromYaml }}
{{- $given := dict }}
{{- range $path, $row := $table }}
{{- $value := $values }}
{{- range splitList "." $path }}
{{- $value = get (kindIs "map" $value | ternary $value dict) . }}
{{- end }}
{{- /* server.networkPolicy is deprecated as a boolean only. */}}
{{- $isCurrent := and (eq $path "server.networkPolicy") (kindIs "map" $value) }}
{{- $isDisabled := and (kindIs "map" $value) (eq (toString $value.enabled) "false") }}
{{- if not (or $isCurrent $isDisabled (has (toJson $value) (list "null" "\"\"" "[]"))) }}
{{- $_ := set $given $path $value }}
{{- end }}
{{- end }}
{{- /* These keys changed their type, so a deprecated value has displaced their default. */}}
{{- if kindIs "map" $values.global.image }}
{{- $_ := set $values.global "image" "" }}
{{- end }}
{{- if kindIs "map" $values.server.storage }}
{{- $_ := set $values.server "storage" (get $table "server.storage.size").default }}
{{- end }}
{{- if kindIs "bool" $values.server.networkPolicy }}
{{- $_ := set $values.server "networkPolicy" (dict "enabled" false) }}
{{- end }}
{{- range $path, $value := $given }}
{{- $row := get $table $path }}
{{- include "lictor.note" (list $ (printf "%s still works, but is deprecated: use %s" $path $row.use)) }}
{{- if hasKey $row "default" }}
{{- $keys := splitList "." $row.use }}
{{- $parent := $values }}
{{- range initial $keys }}
{{- $_ := set $parent . (get $parent . | default dict) }}
{{- $parent = get $parent . }}
{{- end }}
{{- if eq (get $parent (last $keys) | default $row.default | toJson) (toJson $row.default) }}
{{- if kindIs "map" $value }}
{{- $value = mergeOverwrite $row.default $value }}
{{- end }}
{{- $_ := set $parent (last $keys) $value }}
{{- end }}
{{- end }}
{{- end }}
{{- /* The two lists are merged, so that every excluded namespace stays excluded. */}}
{{- with $values.connectInject.excludedNamespaces }}
{{- $_ := set $values.connectInject "k8sDenyNamespaces" (concat ($values.connectInject.k8sDenyNamespaces | default list) . | uniq) }}
{{- end }}
{{- end }}
