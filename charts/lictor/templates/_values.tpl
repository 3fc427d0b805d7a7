{{/* Helpers that read values and collect messages about them. */}}

{{/* The value at a path, as JSON: (list . "a.b.c"). Empty if the value is missing or a parent block is disabled. */}}
{{- define "lictor.at" -}}
{{- $at := (index . 0).Values.AsMap }}
{{- $block := "global" }}
{{- $found := true }}
{{- range $key := splitList "." (index . 1) }}
{{- if $found }}
{{- $found = and (kindIs "map" $at) (hasKey $at $key) }}
{{- if and $found (ne $block "global") (ne $key "enabled") }}
{{- $found = ne (get $at "enabled" | toString) "false" }}
{{- end }}
{{- if $found }}
{{- $at = get $at $key }}
{{- $block = $key }}
{{- end }}
{{- end }}
{{- end }}
{{- if $found }}{{ toJson $at }}{{ end }}
{{- end }}

{{/* "true" unless the value at a path is missing, empty, false, 0, "-" or a disabled block: (list . "a.b.c"). */}}
{{- define "lictor.isSet" -}}
{{- $isEmpty := has (include "lictor.at" .) (list "" "null" "false" "0" "\"\"" "\"-\"" "[]" "{}") }}
{{- $isDisabled := eq (include "lictor.at" (list (index . 0) (printf "%s.enabled" (index . 1)))) "false" }}
{{- if not (or $isEmpty $isDisabled) }}true{{ end }}
{{- end }}

{{/* Adds a message to the error with which the render fails after all checks: (list . "message"). */}}
{{- define "lictor.reject" -}}
{{- $report := (index . 0).Values.report }}
{{- $_ := set $report "errors" (append $report.errors (index . 1)) }}
{{- end }}

{{/* Adds a message to the install notes and to the output of `helm template`: (list . "message"). */}}
{{- define "lictor.note" -}}
{{- $report := (index . 0).Values.report }}
{{- $_ := set $report "notes" (append $report.notes (index . 1)) }}
{{- end }}

{{/* Restores the defaults that the templates need. They are missing if the user sets a key to null, or if an upgrade
reuses the values of an older chart. */}}
{{- define "lictor.restoreDefaults" -}}
{{- $index := .Files.Get "values.index.json" | fromJson }}
{{- range $path := $index.required }}
{{- $keys := splitList "." $path }}
{{- $block := $.Values.AsMap }}
{{- $defaults := $index.defaults }}
{{- range initial $keys }}
{{- $block = get $block . }}
{{- $defaults = get $defaults . }}
{{- end }}
{{- if kindIs "invalid" (index $block (last $keys)) }}
{{- $default := get $defaults (last $keys) }}
{{- $_ := set $block (last $keys) $default }}
{{- if not (kindIs "map" $default) }}
{{- include "lictor.note" (list $ (printf "%s has no value, so the default %s applies" $path (toJson $default))) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* "true" if a value is enabled, otherwise empty. "-" follows global.enabled: (list . VALUE). */}}
{{- define "lictor.on" -}}
{{- $value := index . 1 }}
{{- if eq (toString $value) "-" }}
{{- $value = (index . 0).Values.global.enabled }}
{{- end }}
{{- if $value }}true{{ end }}
{{- end }}

{{/* Renders a value that may be plain YAML or a YAML string, as in Consul's chart: (list . "KEY" VALUE "map").
Pass "slice" for a list. An empty value renders as nothing. */}}
{{- define "lictor.yaml" -}}
{{- $key := index . 1 }}
{{- $value := index . 2 }}
{{- if kindIs "string" $value }}
{{- $read := tpl $value (index . 0) | indent 2 | printf "text:\n%s" | fromYaml }}
{{- with $read.Error }}
{{- fail (printf "%s is not valid YAML: %s" $key .) }}
{{- end }}
{{- $value = $read.text }}
{{- end }}
{{- with $value }}
{{- if not (kindIs (index $ 3) .) }}
{{- fail (printf "%s must be a %s: %v" $key (index $ 3 | replace "slice" "list") .) }}
{{- end }}
{{- toYaml . }}
{{- end }}
{{- end }}

{{/* Removes null values from a map, recursively. Users set a key to null to unset it. */}}
{{- define "lictor.withoutNulls" -}}
{{- range $key, $value := . }}
{{- if kindIs "invalid" $value }}
{{- $_ := unset $ $key }}
{{- else if kindIs "map" $value }}
{{- include "lictor.withoutNulls" $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* Converts a list of Secret names or {name: NAME} entries to a YAML list of names. */}}
{{- define "lictor.secretNames" -}}
{{- $names := list }}
{{- range . }}
{{- if kindIs "map" . }}
{{- $names = append $names .name }}
{{- else }}
{{- $names = append $names . }}
{{- end }}
{{- end }}
{{- toYaml $names }}
{{- end }}

{{/* Container resources as YAML, without null entries. Numbers become strings, as Kubernetes stores them. Older
versions of Consul's chart take resources as a YAML string. */}}
{{- define "lictor.resources" -}}
{{- $resources := . }}
{{- if kindIs "string" . }}
{{- $resources = fromYaml . }}
{{- if omit $resources "requests" "limits" }}
{{- fail (printf "resources must be a YAML map with the keys requests and limits: %q" .) }}
{{- end }}
{{- end }}
{{- $kept := dict }}
{{- range $kind, $quantities := $resources }}
{{- range $name, $quantity := $quantities }}
{{- if $quantity }}
{{- $_ := set $kept $kind (merge (dict $name (toJson $quantity | trimAll "\"")) (get $kept $kind | default dict)) }}
{{- end }}
{{- end }}
{{- end }}
{{- with $kept }}{{ toYaml . }}{{ end }}
{{- end }}
