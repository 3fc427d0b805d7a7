{{- /* The terminating, ingress and mesh gateways. Their pods match those of operator/injection/src/gateway.rs. The
operator finds a gateway's Service by the name of its ServiceAccount. */}}
{{- $inject := .Values.connectInject }}
{{- range .Values.gateways }}
{{- $name := printf "%s-%s" (include "lictor.fullname" $) .name }}
{{- $labels := include "lictor.labels" (list $ .kind) }}
{{- $selector := include "lictor.gatewaySelector" (list $ .) }}
{{- /* A pod serves for 5 more seconds after SIGTERM, then drains, and must exit before SIGKILL. */}}
{{- $drain := int $inject.sidecarProxy.lifecycle.defaultShutdownGracePeriodSeconds }}
{{- $grace := add $drain 10 }}
{{- with .terminationGracePeriodSeconds }}
{{- $grace = int . }}
{{- $drain = max 0 (sub $grace 6) }}
{{- end }}
{{- if and (or .autoscaled (gt (int .replicas) 1)) (ne (toString (.disruptionBudget).enabled) "false") }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: lictor-gateway-{{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- $selector | nindent 6 }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
  {{- with (.serviceAccount).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
  {{- with (.service).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ (.service).type | default "ClusterIP" }}
  {{- with include "lictor.families" $ }}
  {{- . | nindent 2 }}
  {{- end }}
  selector: {{- $selector | nindent 4 }}
  ports:
    {{- range .ports }}
    - {name: gateway-{{ int .port }}, port: {{ int .port }}, targetPort: gateway-{{ int .containerPort }}{{ with .nodePort }}, nodePort: {{ int . }}{{ end }}}
    {{- end }}
  {{- $spec := include "lictor.yaml" (list $ (printf "%s.service.additionalSpec" .path) (.service).additionalSpec "map") | fromYaml }}
  {{- if and .sourceCIDRs (has (.service).type (list "LoadBalancer" "NodePort")) }}
  {{- /* With the policy Cluster, the gateway would check the address of a node instead of the client's. */}}
  {{- $spec = merge $spec (dict "externalTrafficPolicy" "Local") }}
  {{- end }}
  {{- with $spec }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  {{- if not .autoscaled }}
  replicas: {{ int .replicas }}
  {{- end }}
  {{- if .hostPort }}
  # An additional pod may find no node where the host port is free.
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  {{- end }}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "lictor.podLabels" (list $ .kind) | nindent 8 }}
        {{ .kind }}-name: {{ $name }}
        lictor.dev/connect-inject-status: gateway
      annotations: {{- include "lictor.gatewayPodAnnotations" (list $ .) | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with include "lictor.pullSecrets" $ }}
      {{- . | nindent 6 }}
      {{- end }}
      {{- with .dnsPolicy }}
      dnsPolicy: {{ . }}
      {{- end }}
      securityContext:
        {{- include "lictor.podSecurity" $ | nindent 8 }}
        sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}]
      terminationGracePeriodSeconds: {{ $grace }}
      {{- $spread := include "lictor.spread" (list $ .kind "kubernetes.io/hostname") | fromYamlArray }}
      {{- $_ := set (first $spread) "labelSelector" (dict "matchLabels" (fromYaml $selector)) }}
      {{- $_ := set (first $spread) "matchLabelKeys" (list "pod-template-hash") }}
      {{- include "lictor.scheduling" (list $ .path . (dict "topologySpreadConstraints" (toYaml $spread))) | trim | nindent 6 }}
      containers:
        - name: lictor-gateway
          {{- include "lictor.containerImage" (list $ "lictor-sidecar") | nindent 10 }}
          command: [/lictor-sidecar]
          env: {{- include "lictor.gatewayEnvironment" (list $ . $drain) | trim | nindent 12 }}
          ports:
            {{- range .ports }}
            - {name: gateway-{{ int .containerPort }}, containerPort: {{ int .containerPort }}{{ with .hostPort }}, hostPort: {{ int . }}{{ end }}}
            {{- end }}
            {{- if eq $inject.metrics.address "::" }}
            - {name: prometheus, containerPort: {{ int $inject.metrics.defaultPrometheusScrapePort }}}
            {{- end }}
          startupProbe:
            httpGet: {port: 21000, path: /ready}
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: {{ int $inject.sidecarProxy.defaultStartupFailureSeconds | default 600 | max 60 }}
          readinessProbe:
            httpGet: {port: 21000, path: /ready}
            periodSeconds: 1
            timeoutSeconds: 3
          resources: {{- include "lictor.resources" .resources | default "{}" | nindent 12 }}
          securityContext: {{- include "lictor.containerSecurity" $ | nindent 12 }}
          volumeMounts:
            - {name: lictor-sidecar, mountPath: /var/run/lictor, readOnly: true}
            {{- range $at, $_ := .extraVolumes }}
            - {name: userconfig-{{ $at }}, mountPath: {{ printf "/consul/userconfig/%s" .name | quote }}, readOnly: true}
            {{- end }}
            - {name: lictor-sidecar-state, mountPath: /var/run/lictor-state}
      volumes:
        # Kubelet starts the container once the servers have written the root certificates.
        - name: lictor-sidecar
          projected:
            defaultMode: 292 # 0444
            sources:
              - serviceAccountToken: {audience: {{ $inject.audience | default "lictor" | quote }}, expirationSeconds: 3600, path: token}
              - configMap: {name: lictor-roots, items: [{key: roots.pem, path: roots.pem}]}
              - downwardAPI:
                  items:
                    - {path: annotations, fieldRef: {fieldPath: metadata.annotations}}
                    - {path: labels, fieldRef: {fieldPath: metadata.labels}}
        {{- range $at, $_ := .extraVolumes }}
        - name: userconfig-{{ $at }}
          {{ .type }}: { {{- eq .type "secret" | ternary "secretName" "name" }}: {{ quote .name }}{{ with .items }}, items: {{ toJson . }}{{ end }}}
        {{- end }}
        - {name: lictor-sidecar-state, emptyDir: {medium: Memory}}
{{- end }}
