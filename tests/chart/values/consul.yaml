# Typical production values for Consul's chart. The one value that this chart rejects is commented out.
global:
  name: consul
  datacenter: dc1
  image: hashicorp/consul:1.21.4
  imageK8S: hashicorp/consul-k8s-control-plane:1.8.1
  imageConsulDataplane: hashicorp/consul-dataplane:1.8.1
  imagePullPolicy: IfNotPresent
  imagePullSecrets:
    - name: registry
  logLevel: info
  logJSON: true
  gossipEncryption:
    secretName: consul-gossip-encryption-key
    secretKey: key
  tls:
    enabled: true
    enableAutoEncrypt: true
    verify: true
    httpsOnly: true
    serverAdditionalDNSSANs: [consul.example.com]
    caCert:
      secretName: consul-ca-cert
      secretKey: tls.crt
    caKey:
      secretName: consul-ca-key
      secretKey: tls.key
  acls:
    manageSystemACLs: true
    bootstrapToken:
      secretName: consul-bootstrap-acl-token
      secretKey: token
  metrics:
    enabled: true
    enableAgentMetrics: true
    agentMetricsRetentionTime: 5m
    enableGatewayMetrics: false
server:
  replicas: 3
  bootstrapExpect: 3
  storage: 10Gi
  storageClass: gp3
  resources:
    requests: {memory: 1Gi, cpu: 500m}
    limits: {memory: 1Gi, cpu: 500m}
  securityContext: {runAsNonRoot: true, runAsGroup: 1000, runAsUser: 100, fsGroup: 1000}
  updatePartition: 0
  disruptionBudget: {enabled: true, maxUnavailable: 1}
  extraConfig: |
    {
      "log_level": "WARN",
      "performance": {"raft_multiplier": 3},
      "telemetry": {"disable_hostname": true}
    }
  affinity: null
  topologySpreadConstraints: |
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          app.kubernetes.io/component: server
  tolerations: |
    - key: dedicated
      operator: Equal
      value: consul
      effect: NoSchedule
  nodeSelector: |
    kubernetes.io/os: linux
  priorityClassName: system-cluster-critical
  annotations: |
    "sidecar.istio.io/inject": "false"
  # snapshotAgent: {enabled: true}
client:
  enabled: false
dns:
  enabled: true
  enableRedirection: true
  coredns: {manage: true}
ui:
  enabled: true
  service:
    type: LoadBalancer
    annotations: |
      "service.beta.kubernetes.io/aws-load-balancer-internal": "true"
  metrics: {enabled: true, provider: prometheus, baseURL: "http://prometheus-server.monitoring"}
connectInject:
  enabled: true
  default: false
  replicas: 2
  failurePolicy: Ignore
  transparentProxy: {defaultEnabled: true}
  metrics: {defaultEnabled: true, defaultEnableMerging: false}
  resources:
    requests: {memory: 200Mi, cpu: 100m}
    limits: {memory: 200Mi, cpu: 100m}
  sidecarProxy:
    resources:
      requests: {memory: 100Mi, cpu: 100m}
      limits: {memory: 100Mi, cpu: null}
    lifecycle: {defaultEnabled: true, defaultShutdownGracePeriodSeconds: 30}
syncCatalog:
  enabled: true
  toConsul: true
  toK8S: false
  k8sDenyNamespaces: [kube-system, kube-public]
meshGateway:
  enabled: false
  replicas: 3
