{{- if include "lictor.on" (list . .Values.server.enabled) }}
{{- $name := printf "%s-server" (include "lictor.fullname" .) }}
{{- $config := include "lictor.serverConfig" . }}
{{- $many := gt (int .Values.server.replicas) 1 }}
{{- $global := .Values.global }}
{{- $secrets := include "lictor.serverSecrets" . }}
{{- with .Values.server }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "lictor.labels" (list $ "server") | nindent 4 }}
data:
  server.json: |
    {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "lictor.labels" (list $ "server") | nindent 4 }}
spec:
  replicas: {{ .replicas }}
  serviceName: {{ $name }}-peers
  # Servers start in parallel, because they need a quorum to become ready. An update still restarts one server at a
  # time, and waits until that server is a voter again.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    {{- with .updatePartition }}
    rollingUpdate: {partition: {{ . }}}
    {{- end }}
  minReadySeconds: {{ ternary 5 0 $many }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ dig "whenDeleted" "Retain" (.persistentVolumeClaimRetentionPolicy | default dict) }}
    whenScaled: {{ dig "whenScaled" "Retain" (.persistentVolumeClaimRetentionPolicy | default dict) }}
  selector:
    matchLabels: {{- include "lictor.selector" (list $ "server") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "lictor.podLabels" (list $ "server") | nindent 8 }}
      annotations:
        lictor.dev/config-checksum: {{ sha256sum $config }}
        {{- /* Later upgrades read this marker; see _scale-down.tpl. */}}
        lictor.dev/leaves-on-scale-down: "true"
        {{- include "lictor.podAnnotations" (list $ "server.annotations" .annotations) | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      {{- with include "lictor.pullSecrets" $ }}
      {{- . | nindent 6 }}
      {{- end }}
      {{- $security := include "lictor.podSecurity" $ | fromYaml }}
      {{- if not $global.openshift.enabled }}
      {{- $own := include "lictor.yaml" (list $ "server.securityContext" .securityContext "map") | fromYaml }}
      {{- $security = mergeOverwrite $security (dict "fsGroup" 65532) $own }}
      {{- end }}
      securityContext:
        {{- toYaml $security | nindent 8 }}
        fsGroupChangePolicy: OnRootMismatch
      # Covers the preStop hook, and up to 20 seconds in which surplus servers leave Raft after a scale-down.
      terminationGracePeriodSeconds: 30
      {{- $defaults := dict }}
      {{- if $many }}
      {{- $_ := set $defaults "topologySpreadConstraints" (include "lictor.spread" (list $ "server" "topology.kubernetes.io/zone")) }}
      {{- $_ := set $defaults "affinity" (include "lictor.serversApart" $) }}
      {{- end }}
      {{- with include "lictor.scheduling" (list $ "server" . $defaults) | trim }}
      {{- . | nindent 6 }}
      {{- end }}
      containers:
        - name: server
          {{- include "lictor.containerImage" (list $ "lictor") | nindent 10 }}
          args:
            - agent
            - -config-file=/etc/lictor/server.json
            {{- if not $global.gossipEncryption.secretName }}
            - -config-file=/etc/lictor-keys/gossip.json
            {{- else if not $secrets }}
            - -encrypt=$(GOSSIP_KEY)
            {{- end }}
            {{- range .extraVolumes }}
            {{- if .load }}
            - -config-dir=/consul/userconfig/{{ .name }}
            {{- end }}
            {{- end }}
            {{- if include "lictor.optionalKeySecret" $ }}
            {{- /* An argument, because during an upgrade a restarted server of the previous version reads the new ConfigMap. */}}
            - -hcl=kubernetes { optional_encryption_key_file = "/etc/lictor-encryption/keys" }
            {{- end }}
            - -node=$(POD_NAME)
            - -advertise=$(POD_IP)
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            # The Unix socket makes `kubectl exec` users administrators. Loopback access alone grants nothing.
            - {name: CONSUL_HTTP_ADDR, value: "unix:///data/http.sock"}
            {{- with include "lictor.secretVariable" (list "GOSSIP_KEY" $global.gossipEncryption "key") }}
            {{- . | nindent 12 }}
            {{- end }}
            {{- if include "lictor.isSecondary" $ }}
            {{- include "lictor.secretVariable" (list "REPLICATION_TOKEN" $global.acls.replicationToken "replicationToken") | nindent 12 }}
            {{- end }}
            {{- with $secrets }}
            - {name: CONSUL_LOCAL_CONFIG, value: {{ squote . }}}
            {{- end }}
            {{- range $key, $value := .extraEnvironmentVars }}
            - {name: {{ $key }}, value: {{ $value | quote }}}
            {{- end }}
          {{- if $many }}
          # Keeps serving until the Services have removed this pod. A leader then transfers leadership on SIGTERM.
          # Kubernetes 1.29 has no sleep action, so the hook waits five seconds for an event that never fires.
          lifecycle:
            preStop:
              httpGet: {scheme: HTTPS, port: https, path: "/v1/event/list?name=pre-stop&index=1&wait=5s"}
          {{- end }}
          ports:
            - {name: server-rpc, containerPort: 8300}
            - {name: gossip-tcp, containerPort: 8301}
            - {name: gossip-udp, containerPort: 8301, protocol: UDP}
            {{- if $global.federation.enabled }}
            - {name: wan-tcp, containerPort: 8302}
            - {name: wan-udp, containerPort: 8302, protocol: UDP}
            {{- end }}
            - {name: https, containerPort: 8501}
            - {name: grpc-tls, containerPort: 8503}
            - {name: dns-udp, containerPort: 8600, protocol: UDP}
            - {name: dns-tcp, containerPort: 8600, protocol: TCP}
          # A server is restarted only if it does not respond on its Unix socket. The probe cannot use HTTPS, because
          # a server has no HTTPS certificate until the cluster has formed.
          startupProbe:
            exec: {command: [/lictor, info]}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 600
          livenessProbe:
            exec: {command: [/lictor, info]}
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 4
          # A ready server is a voter, knows the leader and has the mesh roots. Three failures outlast an election.
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /v1/agent/ready}
            periodSeconds: 2
            failureThreshold: 3
          resources: {{- include "lictor.resources" .resources | default "{}" | nindent 12 }}
          securityContext: {{- include "lictor.containerSecurity" $ | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/lictor, readOnly: true}
            - {name: keys, mountPath: /etc/lictor-keys, readOnly: true}
            - {name: data, mountPath: /data}
            {{- if or (include "lictor.encryptionKeySecret" $) (include "lictor.optionalKeySecret" $) }}
            - {name: encryption-key, mountPath: /etc/lictor-encryption, readOnly: true}
            {{- end }}
            {{- range .extraVolumes }}
            - {name: userconfig-{{ .name }}, mountPath: /consul/userconfig/{{ .name }}, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        - name: keys
          projected:
            defaultMode: 288 # 0440
            sources: {{- include "lictor.serverKeys" $ | trim | nindent 14 }}
        {{- with include "lictor.encryptionKeySecret" $ }}
        - name: encryption-key
          secret: {secretName: {{ quote . }}, defaultMode: 288, items: [{key: keys, path: keys}]}
        {{- end }}
        {{- with include "lictor.optionalKeySecret" $ }}
        - name: encryption-key
          secret: {secretName: {{ quote . }}, defaultMode: 288, items: [{key: keys, path: keys}], optional: true}
        {{- end }}
        {{- range .extraVolumes }}
        - name: userconfig-{{ .name }}
          {{- if eq .type "secret" }}
          secret: {secretName: {{ .name }}, defaultMode: 288{{ with .items }}, items: {{ toJson . }}{{ end }}}
          {{- else }}
          configMap: {name: {{ .name }}{{ with .items }}, items: {{ toJson . }}{{ end }}}
          {{- end }}
        {{- end }}
  # Immutable. To change the volumes, follow docs/kubernetes/upgrade.md.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .storage }}}}
{{- if and $many .disruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "lictor.labels" (list $ "server") | nindent 4 }}
spec:
  # The default is the largest number of servers that can be down without losing the quorum.
  maxUnavailable: {{ .disruptionBudget.maxUnavailable | default (div (sub (int .replicas) 1) 2) }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "lictor.selector" (list $ "server") | nindent 6 }}
{{- end }}
{{- end }}
{{- end }}
