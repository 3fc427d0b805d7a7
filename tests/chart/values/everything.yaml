# As much as can be set at the same time, mostly as YAML.
global:
  name: mesh
  datacenter: tokyo
  domain: mesh.example
  imageRegistry: registry.example/lictor
  imageTag: 1.2.3
  image: registry.example/lictor/lictor@sha256:0000000000000000000000000000000000000000000000000000000000000000
  imagePullPolicy: Always
  imagePullSecrets: [registry, {name: mirror}]
  logLevel: debug
  logJSON: true
  extraLabels: {team: platform, tier: 1}
  recursors: [192.0.2.53]
  tls: {serverAdditionalDNSSANs: [mesh.example], serverAdditionalIPSANs: [192.0.2.1], enableAutoEncrypt: true}
  metrics: {enabled: true, enableAgentMetrics: true}
  dualStack: {enabled: true}
server:
  replicas: 5
  storage: 20Gi
  storageClass: fast
  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}
  resources: {requests: {cpu: 1, memory: 1Gi}, limits: {memory: 2Gi}}
  limits: {requestLimits: {mode: enforcing, readRate: 1000, writeRate: 100}}
  auditLogs: {enabled: true, sinks: [{name: file, path: /consul/data/audit.json, rotate_bytes: 25165824, rotate_max_files: 4}]}
  extraConfig: {limits: {quotas: {nodes: 7}}}
  extraVolumes: [{type: secret, name: certificates}, {type: configMap, name: services, load: true, items: [{key: a, path: a.json}]}]
  extraEnvironmentVars: {TZ: Asia/Tokyo}
  updatePartition: 2
  disruptionBudget: {maxUnavailable: 1}
  securityContext: {runAsUser: 1000, supplementalGroups: [5]}
  affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: In, values: [ssd]}]}]}}}
  topologySpreadConstraints: [{maxSkew: 1, topologyKey: rack, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app.kubernetes.io/component: server}}}]
  tolerations: [{key: mesh, operator: Exists}]
  nodeSelector: {kubernetes.io/os: linux}
  priorityClassName: system-cluster-critical
  annotations: {example.com/a: b}
  networkPolicy:
    enabled: true
    from: [{ipBlock: {cidr: 10.0.0.0/8}}]
    egress: [{ports: [{port: 443}, {port: 6443}], to: [{ipBlock: {cidr: 10.0.0.0/24}}]}]
dns:
  type: LoadBalancer
  clusterIP: 10.96.0.53
  annotations: {example.com/internal: "true"}
  additionalSpec: {loadBalancerSourceRanges: [10.0.0.0/8]}
  coredns: {manage: true}
ui:
  service: {type: NodePort, port: {https: 8443}, nodePort: {https: 30443}, annotations: {example.com/a: b}, additionalSpec: {externalTrafficPolicy: Local}}
  ingress:
    enabled: true
    ingressClassName: nginx
    hosts: [{host: mesh.example}, {host: tools.example, paths: [/ui, /v1]}]
    tls: [{hosts: [mesh.example, tools.example], secretName: ui}]
    annotations: {nginx.ingress.kubernetes.io/backend-protocol: HTTPS}
  metrics: {baseURL: "http://prometheus-server.monitoring"}
  dashboardURLTemplates: {service: "https://grafana.example/d/mesh?var-service={{Service.Name}}&from=now-1h"}
connectInject:
  default: true
  failurePolicy: Fail
  namespaceSelector: {matchLabels: {mesh: "yes"}, matchExpressions: [{key: tier, operator: NotIn, values: [a, b]}]}
  k8sAllowNamespaces: [shop, bank]
  k8sDenyNamespaces: [ci]
  consulAnnotations: false
  cluster: tokyo-1
  addK8SNamespaceSuffix: true
  hookSources: [node, 10.244.0.2/32]
  transparentProxy: {defaultEnabled: true, defaultOverwriteProbes: false, defaultCallerAddress: false}
  metrics: {defaultEnableMerging: true, defaultPrometheusScrapePort: 9102, address: 127.0.0.1}
  sidecarProxy:
    resources: {requests: {cpu: 50m}, limits: {cpu: 1}}
    imagePullSecrets: [registry]
    concurrency: 1
    postQuantum: false
    lifecycle: {defaultEnableShutdownDrainListeners: false, defaultShutdownGracePeriodSeconds: 5}
    defaultStartupFailureSeconds: 60
    defaultLivenessFailureSeconds: 30
  networkPolicy:
    namespaces: [shop, bank]
    ingress: [{ports: [{port: 20200}], from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]}]
  replicas: 3
  webhookPort: 10250
  tolerations: [{key: mesh, operator: Exists}]
  nodeSelector: {kubernetes.io/os: linux}
  priorityClassName: system-cluster-critical
  annotations: {example.com/a: b}
mesh:
  defaultIntention: allow
gatewayAPI:
  enabled: true
  classNames: [edge]
  replicas: 2
  minReplicas: 1
  maxReplicas: 8
  resources: {limits: {cpu: 2}}
  priorityClassName: edge
  service:
    annotations: {example.com/internal: true}
    loadBalancerClass: example.com/balancer
    externalTrafficPolicy: Local
    loadBalancerSourceRanges: [10.0.0.0/8]
  copiedAnnotations: [external-dns.alpha.kubernetes.io/hostname]
  nodeSelector: {pool: 1}
  tolerations: [{key: edge, value: true, effect: NoExecute, tolerationSeconds: 30}]
terminatingGateways:
  enabled: true
  defaults:
    extraVolumes: [{type: secret, name: ledger.ca, items: [{key: ca.crt, path: ca.pem}]}, {type: configMap, name: roots}]
    serviceAccount: {annotations: {example.com/role: egress}}
    tolerations: [{key: mesh, operator: Exists}]
ingressGateways:
  enabled: true
  logLevel: warn
  defaults:
    service: {type: NodePort, ports: [{port: 80, nodePort: 30080}], additionalSpec: {externalTrafficPolicy: Local}}
    tolerations: [{key: mesh, operator: Exists}]
  gateways: [{name: public, replicas: 2}]
meshGateway:
  enabled: true
  wanAddress: {source: Static, static: gateway.example, port: 8443}
  service: {annotations: {example.com/internal: true}}
  tolerations: [{key: mesh, operator: Exists}]
  priorityClassName: system-cluster-critical
syncCatalog:
  enabled: true
  consulPrefix: k8s-
  k8sTag: cluster
  nodePortSyncType: InternalOnly
  k8sAllowNamespaces: [shop]
monitoring:
  labels: {release: prometheus}
  monitors: true
  rules: true
  dashboards: true
  serverToken: {secretName: metrics}
crds:
  install: false
extraObjects:
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: extra}}
  - |
    apiVersion: v1
    kind: ConfigMap
    metadata: {name: "{{ .Release.Name }}-extra"}
