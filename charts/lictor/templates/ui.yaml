{{- if include "lictor.uiService" . }}
{{- $name := printf "%s-ui" (include "lictor.fullname" .) }}
{{- with .Values.ui.service }}
# A separate Service for the web UI, on the servers' HTTPS port.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "lictor.labels" (list $ "ui") | nindent 4 }}
  {{- with include "lictor.yaml" (list $ "ui.service.annotations" .annotations "map") }}
  annotations: {{- . | nindent 4 }}
  {{- end }}
spec:
  {{- with .type }}
  type: {{ . }}
  {{- end }}
  {{- with include "lictor.families" $ }}
  {{- . | nindent 2 }}
  {{- end }}
  selector: {{- include "lictor.selector" (list $ "server") | nindent 4 }}
  ports:
    - {name: https, port: {{ .port.https }}, targetPort: https, appProtocol: https{{ with .nodePort.https }}, nodePort: {{ . }}{{ end }}}
  {{- with include "lictor.yaml" (list $ "ui.service.additionalSpec" .additionalSpec "map") }}
  {{- . | nindent 2 }}
  {{- end }}
{{- end }}
{{- with .Values.ui.ingress }}
{{- if .enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "lictor.labels" (list $ "ui") | nindent 4 }}
  {{- with include "lictor.yaml" (list $ "ui.ingress.annotations" .annotations "map") }}
  annotations: {{- . | nindent 4 }}
  {{- end }}
spec:
  {{- with .ingressClassName }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- with .tls }}
  tls: {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    {{- $type := .pathType }}
    {{- range .hosts }}
    - host: {{ .host | quote }}
      http:
        paths:
          {{- range .paths | default (list "/") }}
          - {path: {{ quote . }}, pathType: {{ $type }}, backend: {service: {name: {{ $name }}, port: {name: https}}}}
          {{- end }}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
