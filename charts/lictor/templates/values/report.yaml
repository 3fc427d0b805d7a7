{{- /* Prepares and checks the values for all other templates. Helm renders this file first: it processes subdirectories
before their parent, in reverse alphabetical order. */}}
{{- include "lictor.prepareValues" . }}
{{- /* `helm template` and GitOps tools do not show the install notes, so a comment repeats them. */}}
{{- with .Values.report.notes }}
# Notes on your values:
{{- range . }}
#   - {{ . }}
{{- end }}
{{- end }}
{{- with .Values.report.differences }}
# Defaults that differ from Consul's chart:
{{- range . }}
#   - {{ . }}
{{- end }}
{{- end }}
