{{/* Sets the values that global.profile stands for: (list . VALUES_AS_GIVEN). */}}
{{- define "lictor.applyProfile" -}}
{{- $root := index . 0 }}
{{- $inject := $root.Values.connectInject }}
{{- if ne (toString $root.Values.global.profile) "strict" }}
{{- else if not $inject.enabled }}
{{- include "lictor.note" (list $root "global.profile is ignored: it needs connectInject.enabled") }}
{{- else }}
{{- if eq (dig "connectInject" "transparentProxy" "defaultEnabled" nil (index . 1) | toString) "false" }}
{{- include "lictor.reject" (list $root "connectInject.transparentProxy.defaultEnabled: false contradicts global.profile=strict; remove it, and label single namespaces with lictor.dev/transparent-proxy=false") }}
{{- end }}
{{- if eq (dig "global" "enableConsulNamespaces" nil (index . 1) | toString) "false" }}
{{- include "lictor.note" (list $root "global.enableConsulNamespaces=false is ignored with global.profile=strict: label single namespaces with lictor.dev/qualified-names=false instead") }}
{{- end }}
{{- if include "lictor.on" (list $root $root.Values.server.enabled) }}
{{- $given := index . 1 }}
{{- range list "identifyCallers" "caBackup" }}
{{- $_ := set $root.Values.server . (ne (dig "server" . nil $given | toString) "false") }}
{{- end }}
{{- end }}
{{- $_ := set $inject.transparentProxy "defaultEnabled" true }}
{{- $_ := set $root.Values.global "enableConsulNamespaces" true }}
{{- end }}
{{- end }}

{{/* Not empty if the strict profile applies. */}}
{{- define "lictor.isStrict" -}}
{{- if and (eq (toString .Values.global.profile) "strict") .Values.connectInject.enabled }}true{{ end }}
{{- end }}
