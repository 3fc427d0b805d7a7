apiVersion: v1
kind: Pod
metadata:
  name: hashicorpjapan-app-5d9c7b6f4-x2x2x
  labels:
    app: hashicorpjapan-app
    lictor.dev/connect-inject-status: injected
    consul.hashicorp.com/connect-inject-status: injected
    lictor.dev/connect-inject-managed-by: lictor-operator
    consul.hashicorp.com/connect-inject-managed-by: lictor-operator
  annotations:
    consul.hashicorp.com/connect-inject: 'true'
    consul.hashicorp.com/service-tags: hashicorpjapanapp,kubernetes
    consul.hashicorp.com/connect-service-upstreams: corp-app:5001,hashi-app:5000
    lictor.dev/sidecar-proxy-memory-limit: 128Mi
    lictor.dev/sidecar-digest: c8b5b87d433a7130
    lictor.dev/connect-inject-status: injected
    consul.hashicorp.com/connect-inject-status: injected
spec:
  serviceAccountName: hashicorpjapan-app
  automountServiceAccountToken: false
  initContainers:
  - name: lictor-sidecar
    image: localhost/lictor-sidecar:0.5.0
    restartPolicy: Always
    env:
    - name: POD_NAME
      valueFrom:
        fieldRef:
          fieldPath: metadata.name
    - name: POD_NAMESPACE
      valueFrom:
        fieldRef:
          fieldPath: metadata.namespace
    - name: POD_UID
      valueFrom:
        fieldRef:
          fieldPath: metadata.uid
    - name: POD_IP
      valueFrom:
        fieldRef:
          fieldPath: status.podIP
    - name: NODE_NAME
      valueFrom:
        fieldRef:
          fieldPath: spec.nodeName
    - name: LICTOR_SERVERS
      value: lictor-server.lictor.svc:8503
    - name: LICTOR_SERVER_NAME
      value: server.dc1.consul
    - name: LICTOR_PROBE_WAIT
      value: '10'
    ports:
    - name: prometheus
      containerPort: 20200
      protocol: TCP
    volumeMounts:
    - name: lictor-sidecar
      mountPath: /var/run/lictor
      readOnly: true
    - name: lictor-sidecar-state
      mountPath: /var/run/lictor-state
    resources:
      requests:
        cpu: 10m
        memory: 16Mi
      limits:
        memory: 128Mi
    securityContext:
      runAsNonRoot: true
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop:
        - ALL
      seccompProfile:
        type: RuntimeDefault
      runAsUser: 65532
      runAsGroup: 65532
    startupProbe:
      periodSeconds: 1
      timeoutSeconds: 13
      failureThreshold: 60
      exec:
        command:
        - /lictor-sidecar
        - probe
  - name: migrate
    image: example/migrate:1
    env:
    - name: CORP_APP_CONNECT_SERVICE_HOST
      value: 127.0.0.1
    - name: CORP_APP_CONNECT_SERVICE_PORT
      value: '5001'
    - name: CORP_APP_CONNECT_SERVICE_ADDR
      value: 127.0.0.1:5001
    - name: HASHI_APP_CONNECT_SERVICE_HOST
      value: 127.0.0.1
    - name: HASHI_APP_CONNECT_SERVICE_PORT
      value: '5000'
    - name: HASHI_APP_CONNECT_SERVICE_ADDR
      value: 127.0.0.1:5000
  containers:
  - name: app
    image: example/hcj:dev
    ports:
    - name: http
      containerPort: 8080
    env:
    - name: CORP_APP_CONNECT_SERVICE_HOST
      value: 127.0.0.1
    - name: CORP_APP_CONNECT_SERVICE_PORT
      value: '5001'
    - name: CORP_APP_CONNECT_SERVICE_ADDR
      value: 127.0.0.1:5001
    - name: HASHI_APP_CONNECT_SERVICE_HOST
      value: 127.0.0.1
    - name: HASHI_APP_CONNECT_SERVICE_PORT
      value: '5000'
    - name: HASHI_APP_CONNECT_SERVICE_ADDR
      value: 127.0.0.1:5000
    - name: COLOR
      value: red
  volumes:
  - name: scratch
    emptyDir: {}
  - name: lictor-sidecar
    projected:
      defaultMode: 292
      sources:
      - serviceAccountToken:
          audience: lictor
          expirationSeconds: 3600
          path: token
      - configMap:
          name: lictor-roots
          items:
          - key: roots.pem
            path: roots.pem
      - downwardAPI:
          items:
          - path: annotations
            fieldRef:
              fieldPath: metadata.annotations
          - path: labels
            fieldRef:
              fieldPath: metadata.labels
  - name: lictor-sidecar-state
    emptyDir:
      medium: Memory
