{{- with $namespace := include "lictor.cniNamespace" . }}
{{- with $.Values.connectInject.cni }}
{{- $name := printf "%s-cni" (include "lictor.fullname" $) }}
{{- $command := list "/lictor-sidecar" "install-cni" "--bin-dir=/host/cni/bin" "--net-dir=/host/cni/net.d" }}
# This account has no permissions. It exists so that admission policies can exempt the installer.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ $namespace | quote }}
  labels: {{- include "lictor.labels" (list $ "cni") | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  namespace: {{ $namespace | quote }}
  labels: {{- include "lictor.labels" (list $ "cni") | nindent 4 }}
spec:
  {{- /* The new installer starts before the old one stops, so the plugin stays installed during an update. */}}
  {{- $surge := dict "type" "RollingUpdate" "rollingUpdate" (dict "maxSurge" "10%" "maxUnavailable" 0) | toYaml }}
  updateStrategy: {{- include "lictor.yaml" (list $ "connectInject.cni.updateStrategy" .updateStrategy "map") | default $surge | nindent 4 }}
  selector:
    matchLabels: {{- include "lictor.selector" (list $ "cni") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "lictor.podLabels" (list $ "cni") | nindent 8 }}
      annotations:
        lictor.dev/connect-inject: "false"
        consul.hashicorp.com/connect-inject: "false"
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: false
      {{- with include "lictor.pullSecrets" $ }}
      {{- . | nindent 6 }}
      {{- end }}
      # On the host network, the installer starts before the node can run other pods. It opens no port.
      hostNetwork: true
      {{- $security := dict "runAsUser" 0 "runAsGroup" 0 "runAsNonRoot" false "seccompProfile" (dict "type" "RuntimeDefault") }}
      {{- range $key, $value := include "lictor.yaml" (list $ "connectInject.cni.securityContext" .securityContext "map") | fromYaml }}
      {{- $_ := set $security $key $value }}
      {{- end }}
      securityContext: {{- toYaml $security | nindent 8 }}
      {{- include "lictor.scheduling" (list $ "connectInject.cni" . (dict "tolerations" "- operator: Exists")) | trim | nindent 6 }}
      containers:
        - name: install-cni
          {{- include "lictor.containerImage" (list $ "lictor-sidecar") | nindent 10 }}
          command: {{ toJson $command }}
          env:
            - {name: LICTOR_LOG_LEVEL, value: {{ .logLevel | default $.Values.global.logLevel | quote }}}
            {{- if $.Values.global.logJSON }}
            - {name: LICTOR_LOG_JSON, value: "true"}
            {{- end }}
          readinessProbe:
            exec:
              command: {{ append $command "--check" | toJson }}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{- include "lictor.resources" .resources | default "{}" | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            # On some distributions, the CNI directories do not belong to root.
            capabilities: {drop: [ALL], add: [DAC_OVERRIDE]}
          volumeMounts:
            - {name: bin, mountPath: /host/cni/bin}
            - {name: net, mountPath: /host/cni/net.d}
      volumes:
        - name: bin
          hostPath: {path: {{ quote .cniBinDir }}, type: DirectoryOrCreate}
        - name: net
          hostPath: {path: {{ quote .cniNetDir }}, type: DirectoryOrCreate}
{{- end }}
{{- end }}
