{{- $name := printf "%s-operator" (include "lictor.fullname" .) }}
{{- $config := include "lictor.operatorConfig" . }}
{{- with .Values.connectInject }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "lictor.labels" (list $ "operator") | nindent 4 }}
data:
  operator.json: |
    {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "lictor.labels" (list $ "operator") | nindent 4 }}
spec:
  replicas: {{ .replicas }}
  {{- if .hostNetwork }}
  # On the host network, an additional pod may find no node with free ports.
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  {{- end }}
  selector:
    matchLabels: {{- include "lictor.selector" (list $ "operator") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "lictor.podLabels" (list $ "operator") | nindent 8 }}
      annotations:
        lictor.dev/config-checksum: {{ sha256sum $config }}
        {{- if $.Values.global.metrics.enabled }}
        prometheus.io/scrape: "true"
        prometheus.io/port: "8080"
        prometheus.io/path: /metrics
        {{- end }}
        {{- include "lictor.podAnnotations" (list $ "connectInject.annotations" .annotations) | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      {{- with include "lictor.pullSecrets" $ }}
      {{- . | nindent 6 }}
      {{- end }}
      {{- if .hostNetwork }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      securityContext: {{- include "lictor.podSecurity" $ | nindent 8 }}
      # After an uninstall, the operator needs time to remove its changes outside the release.
      terminationGracePeriodSeconds: 60
      {{- /* By default, Kubernetes waits 300 seconds before it moves pods off a failed node. */}}
      {{- $lost := list }}
      {{- range list "not-ready" "unreachable" }}
      {{- $lost = append $lost (dict "key" (printf "node.kubernetes.io/%s" .) "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 30) }}
      {{- end }}
      {{- $own := include "lictor.yaml" (list $ "connectInject.tolerations" .tolerations "slice") | fromYamlArray }}
      {{- $spread := include "lictor.spread" (list $ "operator" "kubernetes.io/hostname") }}
      {{- include "lictor.scheduling" (list $ "connectInject" (merge (dict "tolerations" (concat $lost $own)) .) (dict "topologySpreadConstraints" $spread)) | trim | nindent 6 }}
      containers:
        - name: operator
          {{- include "lictor.containerImage" (list $ "lictor-operator") | nindent 10 }}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          ports:
            - {name: webhook, containerPort: {{ .webhookPort }}}
            - {name: health, containerPort: 8080}
          readinessProbe:
            httpGet: {port: health, path: /readyz}
            periodSeconds: 2
          livenessProbe:
            httpGet: {port: health, path: /healthz}
            periodSeconds: 10
          resources: {{- include "lictor.resources" .resources | default "{}" | nindent 12 }}
          securityContext: {{- include "lictor.containerSecurity" $ | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/lictor, readOnly: true}
            - {name: identity, mountPath: /var/run/lictor, readOnly: true}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        # The token with which the operator authenticates to the servers.
        - name: identity
          projected:
            sources:
              - serviceAccountToken: {audience: {{ with .audience }}{{ quote . }}{{ else }}lictor{{ end }}, expirationSeconds: 3600, path: token}
{{- if and (gt (int .replicas) 1) .disruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "lictor.labels" (list $ "operator") | nindent 4 }}
spec:
  maxUnavailable: {{ .disruptionBudget.maxUnavailable | default 1 }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "lictor.selector" (list $ "operator") | nindent 6 }}
{{- end }}
{{- end }}
---
# The operator records here when namespaces turn injection on, so that it never replaces their older pods.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "lictor.fullname" . }}-injection-history
  namespace: {{ .Release.Namespace }}
  labels: {{- include "lictor.labels" (list . "operator") | nindent 4 }}
---
# The operator records the owners of service names here, so that it can rebuild the servers' state.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lictor-checkpoint
  namespace: {{ .Release.Namespace }}
  labels: {{- include "lictor.labels" (list . "operator") | nindent 4 }}
---
# The operator records the pods that have certificates here, so that a rebuild keeps deleted pods revoked.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lictor-security-records
  namespace: {{ .Release.Namespace }}
  labels: {{- include "lictor.labels" (list . "operator") | nindent 4 }}
  # The records belong to the servers' data, which survives an uninstall.
  annotations: {helm.sh/resource-policy: keep}
