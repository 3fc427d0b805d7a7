{{- with include "lictor.caBackupSecret" . }}
# The servers keep a copy of the mesh CA here. The chart creates this Secret so that an uninstall removes it.
apiVersion: v1
kind: Secret
metadata:
  name: {{ . }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "lictor.labels" (list $ "server") | nindent 4 }}
{{- end }}
