{{/* Sets the values that global.profile stands for: (list . VALUES_AS_GIVEN). _encryption.tpl adds the key. */}}
{{- define "lictor.applyProfile" -}}
{{- $root := index . 0 }}
{{- if ne (toString $root.Values.global.profile) "strict" }}
{{- else if not $root.Values.connectInject.enabled }}
{{- include "lictor.note" (list $root "global.profile is ignored: it needs connectInject.enabled") }}
{{- else }}
{{- if eq (dig "global" "enableConsulNamespaces" nil (index . 1) | toString) "false" }}
{{- include "lictor.note" (list $root "global.enableConsulNamespaces=false is ignored with global.profile=strict: label single namespaces with lictor.dev/qualified-names=false instead") }}
{{- end }}
{{- $_ := set $root.Values.global "enableConsulNamespaces" true }}
{{- end }}
{{- end }}

{{/* Not empty if the strict profile applies. */}}
{{- define "lictor.isStrict" -}}
{{- if and (eq (toString .Values.global.profile) "strict") .Values.connectInject.enabled }}true{{ end }}
{{- end }}
