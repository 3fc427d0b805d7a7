# Default values of the chart. Where a key also exists in Consul's chart, it has the same name and meaning.
# refused.yaml lists the keys of Consul's chart that are rejected or ignored. Values that Consul's chart takes as a YAML
# string, such as affinity, tolerations and annotations, accept either a string or plain YAML.
#
# The chart's pods meet the Pod Security level "restricted", so you can enforce that level in its namespace. The only
# exceptions are the optional CNI plugin and meshGateway.hostPort.
#
# values.schema.json and values.index.json are generated from this file. Types come from the defaults, and constraints
# from the @schema lines.

global:
  # Default for every `enabled` value that is set to "-". If this is false, enable each component that you need.
  enabled: true
  # "strict" gives every namespace qualified names, as global.enableConsulNamespaces does, and encrypts the servers'
  # data. See docs/kubernetes/encryption.md.
  # @schema [consul, strict]
  profile: consul
  # Prefix of all object names, at most 45 characters. If empty, the release name is used. Changing the prefix creates a
  # separate installation with its own data.
  # @schema name
  name: ""
  # Datacenter name, as in NAME.service.DATACENTER.DOMAIN. It is converted to lowercase, and cannot be changed after
  # installation.
  # @schema {minLength: 1, maxLength: 63, pattern: "^[A-Za-z0-9]([-_A-Za-z0-9]*[A-Za-z0-9])?$"}
  datacenter: dc1
  # DNS domain for service discovery. It cannot be changed after installation.
  # @schema {pattern: "^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$"}
  domain: consul
  # Gives every namespace qualified service names, such as api.prod, so that several namespaces can run the same
  # manifests. A namespace opts out with the label lictor.dev/qualified-names=false. Namespaces that already own service
  # names keep those names until you convert them. KV and ACLs have no namespaces. See docs/kubernetes/namespaces.md.
  # If null, this is on only with the strict profile.
  # @schema [true, false, null]
  enableConsulNamespaces: null
  # Registry of the three images: REGISTRY/lictor, REGISTRY/lictor-operator and REGISTRY/lictor-sidecar.
  imageRegistry: localhost
  # Tag of the three images. If empty, the chart's appVersion is used.
  imageTag: ""
  # Full reference of the server image, such as registry.example/lictor@sha256:DIGEST. It overrides imageRegistry and
  # imageTag. Consul's images are ignored in this value and the next two.
  image: ""
  # Full reference of the operator image. It overrides imageRegistry and imageTag.
  imageK8S: ""
  # Full reference of the sidecar image. It overrides imageRegistry and imageTag.
  imageConsulDataplane: ""
  # Always, IfNotPresent or Never. If empty, Kubernetes chooses the policy based on the tag.
  # @schema ["", Always, IfNotPresent, Never]
  imagePullPolicy: ""
  # Image pull Secrets for the chart's own pods. Each entry is a name or {name: NAME}. For injected pods, set
  # connectInject.sidecarProxy.imagePullSecrets.
  # @schema pullSecrets
  imagePullSecrets: []
  # Log level of the servers, the operator and the sidecars: trace, debug, info, warn or error.
  # @schema [trace, debug, info, warn, error, TRACE, DEBUG, INFO, WARN, ERROR]
  logLevel: info
  logJSON: false
  # Additional labels for all of the chart's objects and pods.
  # @schema texts
  extraLabels: {}
  # Upstream DNS servers that answer queries for names outside global.domain.
  recursors: []
  # Secret in the release's namespace that holds the gossip encryption key, as printed by `lictor keygen`. If empty, the
  # operator generates a key.
  gossipEncryption:
    secretName: ""
    secretKey: ""
  tls:
    # Secret with the CA certificate for TLS between servers. secretKey defaults to tls.crt. If empty, the operator
    # generates a CA. The certificates for HTTPS and gRPC always come from the mesh CA instead.
    caCert:
      secretName: ""
      secretKey: ""
    # Secret with the private key of the CA in caCert. secretKey defaults to tls.key. Each server uses the key to sign a
    # new certificate for itself every day.
    caKey:
      secretName: ""
      secretKey: ""
    # Additional DNS names in the servers' HTTPS and gRPC certificate.
    serverAdditionalDNSSANs: []
    # Additional IP addresses in the servers' HTTPS and gRPC certificate.
    serverAdditionalIPSANs: []
    # Lets client agents outside the Kubernetes cluster request their TLS certificates from the servers.
    enableAutoEncrypt: false
  acls:
    # ACLs are always on. As in Consul's chart, true keeps the initial management token in a Secret; see
    # storeBootstrapToken.
    # @schema [true, false, null]
    manageSystemACLs: null
    # Secret with the initial ACL management token, which has all permissions. secretKey defaults to "token". See
    # docs/kubernetes/tokens.md.
    bootstrapToken:
      secretName: ""
      secretKey: ""
    # Keeps the initial ACL management token in the Secret NAME-bootstrap-acl-token, under the key "token". Setting
    # global.acls.manageSystemACLs to true has the same effect. Without either value or bootstrapToken.secretName, create
    # the token by running `lictor acl bootstrap` in a server pod.
    storeBootstrapToken: false
    # An ACL auth method with which pods exchange their ServiceAccount token for an ACL token. See
    # docs/kubernetes/tokens.md.
    authMethod:
      enabled: false
      # @schema {pattern: "^[A-Za-z0-9_-]{1,128}$"}
      name: kubernetes
    # Secret with the ACL token with which a secondary datacenter replicates from the primary. secretKey defaults to
    # replicationToken. If empty, global.federation.secretName is used.
    replicationToken:
      secretName: ""
      secretKey: ""
  # WAN federation with other datacenters. The servers of all datacenters must reach each other's addresses directly.
  # Sidecars can use meshGateway instead. See docs/kubernetes/datacenters.md.
  federation:
    # Opens the servers' WAN gossip port 8302. A primary datacenter needs no other value.
    enabled: false
    # Name of the primary datacenter. If it is empty or equal to global.datacenter, this datacenter is the primary.
    # @schema {maxLength: 63, pattern: "^([A-Za-z0-9]([-_A-Za-z0-9]*[A-Za-z0-9])?)?$"}
    primaryDatacenter: ""
    # Addresses of servers in other datacenters, in the format of the agent's retry_join_wan. A secondary needs at least
    # one.
    joinAddresses: []
    # Secret with the keys caCert, tls.crt, tls.key, gossipEncryptionKey and replicationToken. It is the default for
    # global.tls.caCert, server.serverCert, global.gossipEncryption and global.acls.replicationToken.
    secretName: ""
  # Cluster peering with custom resources; see docs/kubernetes/peering.md. Peering with the CLI needs none of these values.
  peering:
    # Installs and applies PeeringAcceptor, PeeringDialer and ExportedServices. The operator can then read and write the
    # Secrets in the chart's namespace and in crds.adminNamespaces, which must exist.
    enabled: false
    tokenGeneration:
      # The addresses that a PeeringAcceptor's token lists.
      serverAddresses:
        # With static, the token lists the value `static`. Otherwise it lists the servers, or the mesh gateways if the
        # Mesh resource sets peering.peerThroughMeshGateways.
        # @schema ["", consul, static]
        source: ""
        # HOST:PORT pairs that pass TLS through to the servers' gRPC port.
        static: []
  metrics:
    # Adds prometheus.io/scrape annotations to the operator's pods and to injected pods.
    enabled: false
    # Serves the servers' metrics at /v1/agent/metrics?format=prometheus. This needs global.metrics.enabled, and the
    # scraper needs an ACL token with agent:read.
    enableAgentMetrics: false
    # Adds prometheus.io/scrape annotations to the pods of terminating, ingress and mesh gateways. This needs
    # global.metrics.enabled.
    enableGatewayMetrics: true
    # A server metric is omitted after it has not changed for this long.
    agentMetricsRetentionTime: 1m
  openshift:
    # Lets OpenShift choose the user and group IDs of all pods, including injected pods. It also excludes OpenShift's
    # own namespaces from sidecar injection.
    enabled: false
  dualStack:
    # In a dual-stack cluster, gives each Service both kinds of address, and makes the servers listen on both.
    enabled: false

server:
  # Whether to run the servers in this cluster: true, false, or "-" to follow global.enabled. If false, configure
  # externalServers.
  # @schema switch
  enabled: "-"
  # Number of servers: 1, 3 or 5. Three servers tolerate one failure, and five tolerate two. You can raise the number at
  # any time, and the new servers join one by one. To lower it, follow docs/kubernetes/upgrade.md.
  replicas: 1
  # Number of servers that must be running before the first leader election. 0 means all replicas.
  bootstrapExpect: 0
  # Names the callers that have no sidecar in logs, lictor top and lictor intention suggest. The servers may then list
  # the pods of all namespaces, and a transparent pod resets such a caller's connection instead of refusing it. If null,
  # this is on, except with external servers. See docs/kubernetes/adopt.md.
  # @schema [true, false, null]
  identifyCallers: null
  # Keeps a copy of the mesh CA, with its signing key, in the Secret FULLNAME-ca-backup. Calls then continue if all
  # servers lose their volumes. If null, this is on, except with external servers. See docs/kubernetes/rebuild.md.
  # @schema [true, false, null]
  caBackup: null
  # Secret whose entry `keys` encrypts the servers' data. If empty, the strict profile creates and uses the Secret
  # FULLNAME-encryption-key. See docs/kubernetes/encryption.md.
  encryptionKeySecret: ""
  # Size of each server's volume; see docs/operations/sizing.md. To change it after installation, follow
  # docs/kubernetes/upgrade.md.
  # @schema quantity
  storage: 1Gi
  # StorageClass of the servers' volumes. If empty, the cluster's default class is used. To change it after
  # installation, follow docs/kubernetes/upgrade.md.
  storageClass: ""
  # Whether a server's volume is kept after an uninstall (whenDeleted) or a scale-down (whenScaled): Retain or Delete.
  # @schema retention
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  # CPU and memory of each server. Raise the memory limit, server.storage and extraConfig.limits.quotas together; see
  # docs/operations/sizing.md.
  # @schema resources
  resources: {requests: {cpu: 100m, memory: 64Mi}, limits: {memory: 512Mi}}
  limits:
    # Rate limits of each server, in requests per second. A rate of -1 means unlimited. The mode is disabled, permissive
    # (excess requests are only counted) or enforcing (excess requests are rejected).
    requestLimits:
      # @schema [disabled, permissive, enforcing]
      mode: disabled
      # @schema {minimum: -1}
      readRate: -1
      # @schema {minimum: -1}
      writeRate: -1
  # Secret with one TLS certificate and key for all servers (tls.crt and tls.key). Use it to keep the CA key out of the
  # cluster. The certificate must have the name server.DATACENTER.DOMAIN and be signed by global.tls.caCert. You must
  # renew it yourself.
  serverCert:
    secretName: ""
  auditLogs:
    # Write the audit log; see docs/operations/audit.md.
    enabled: false
    # Outputs of the audit log, each with a name and the keys of the agent's audit.sink. Files must be under /data. If
    # empty, the records go to the container's log.
    # @schema objects
    sinks: []
  # Additional agent configuration, as YAML or as a JSON string. It overrides the configuration that the chart
  # generates. Keys on which the chart depends are rejected.
  # @schema yaml
  extraConfig: null
  # Secrets and ConfigMaps to mount at /consul/userconfig/NAME. With `load: true`, the servers read the volume's *.json
  # and *.hcl files as configuration.
  # @schema volumes
  extraVolumes: []
  # @schema texts
  extraEnvironmentVars: {}
  # Additional labels for the servers' objects and pods.
  # @schema texts
  extraLabels: {}
  # During an upgrade, server pods whose ordinal is below this number keep their old version. Lower the number to
  # continue the upgrade.
  updatePartition: 0
  disruptionBudget:
    # Creates a PodDisruptionBudget if there is more than one server.
    enabled: true
    # Number of servers that may be evicted at once. 0 means the largest number that preserves the quorum.
    maxUnavailable: 0
  # Overrides for the server pods' securityContext. By default, runAsUser, runAsGroup and fsGroup are 65532.
  # @schema yaml
  securityContext: null
  # Affinity of the server pods. It replaces the default, which prefers a separate node for each server.
  # @schema yaml
  affinity: null
  # Topology spread constraints of the server pods. They replace the default, which prefers a separate zone for each
  # server.
  # @schema list
  topologySpreadConstraints: null
  # @schema list
  tolerations: null
  # @schema yaml
  nodeSelector: null
  priorityClassName: ""
  # @schema yaml
  annotations: null
  # NetworkPolicy for the servers. It takes effect only if the cluster's network plugin enforces NetworkPolicy.
  networkPolicy:
    # Allows only servers to reach the servers' RPC and gossip ports.
    enabled: false
    # NetworkPolicy peers that may reach the HTTPS, gRPC and DNS ports, in addition to the release's own pods. An empty
    # list allows all clients. Include the injected pods, cluster DNS and the controller for ui.ingress. With
    # gatewayAPI.enabled, gateway pods in all namespaces may always reach the gRPC port.
    # @schema objects
    from: []
    # NetworkPolicy egress rules for the servers. An empty list allows all destinations. Other servers and port 53 are
    # always allowed. Include the Kubernetes API server, as in {ports: [{port: 443}, {port: 6443}]}, and the Prometheus
    # server for ui.metrics.
    # @schema objects
    egress: []
    # NetworkPolicy peers for the servers of other datacenters, such as {ipBlock: {cidr: 10.0.0.0/24}}. They may use the
    # RPC and WAN gossip ports in both directions. global.federation.enabled needs this value.
    # @schema objects
    otherDatacenters: []

# Servers that run outside this Kubernetes cluster. To use them, also set server.enabled to false. See
# docs/kubernetes/vms.md.
externalServers:
  enabled: false
  # Host names or IP addresses of the external servers.
  # @schema {items: {type: string, pattern: "^[A-Za-z0-9.:_-]+$"}}
  hosts: []
  # URL at which the external servers reach this cluster's API server, as https://HOST:PORT. They use it to verify the
  # ServiceAccount tokens of pods.
  # @schema {pattern: "^(https://[^/%]+)?$"}
  k8sAuthMethodHost: ""
  # @schema port
  httpsPort: 8501
  # @schema port
  grpcPort: 8503
  # Name in the external servers' TLS certificate. If empty, server.DATACENTER.DOMAIN is used.
  tlsServerName: ""
  # Root certificates of the external servers' mesh CA, in PEM format. If empty, the servers write them to the ConfigMap
  # lictor-roots.
  caCert: ""

dns:
  # Whether to create the DNS Service, to which cluster DNS forwards queries for global.domain: true, false, or "-" to
  # follow global.enabled. It is created only if the servers run in this cluster.
  # @schema switch
  enabled: "-"
  # @schema [ClusterIP, NodePort, LoadBalancer]
  type: ClusterIP
  # Fixed address of the DNS Service, for use in a manual forwarding rule. If empty, Kubernetes assigns an address.
  # @schema {pattern: "^([0-9a-fA-F.:]+)?$"}
  clusterIP: ""
  # @schema yaml
  annotations: null
  # Additional fields for the spec of the DNS Service.
  # @schema yaml
  additionalSpec: null
  coredns:
    # Lets the operator add a forwarding rule for global.domain to cluster DNS. The operator removes the rule when you
    # disable this value or uninstall the release. It is off by default, because the rule changes configuration that the
    # whole cluster shares.
    manage: false

# The web UI, which the servers provide. Anyone who reaches it can read the catalog. Everything else needs an ACL token.
ui:
  # Whether to serve the web UI: true, false, or "-" to follow global.enabled.
  # @schema switch
  enabled: "-"
  # The Service NAME-ui. It serves only HTTPS, with a certificate from the mesh CA.
  service:
    enabled: true
    # ClusterIP, NodePort or LoadBalancer. If empty, ClusterIP is used.
    # @schema ["", ClusterIP, NodePort, LoadBalancer]
    type: ""
    port:
      # @schema port
      https: 443
    # Node port for the types NodePort and LoadBalancer. With 0, Kubernetes assigns a port.
    nodePort:
      # @schema {type: [integer, string], pattern: "^[0-9]+$"}
      https: 0
    # @schema yaml
    annotations: null
    # Additional fields for the spec of the UI Service.
    # @schema yaml
    additionalSpec: null
  # An Ingress for the UI Service. It exposes the whole HTTP API. See the example in docs/kubernetes/values.md.
  ingress:
    enabled: false
    # If empty, the cluster's default IngressClass is used.
    ingressClassName: ""
    # @schema [Prefix, Exact, ImplementationSpecific]
    pathType: Prefix
    # Entries such as {host: mesh.example}. If other applications share the host name, add `paths: [/ui, /v1]`.
    # @schema hosts
    hosts: []
    # TLS entries of the Ingress, such as {hosts: [mesh.example], secretName: NAME}.
    # @schema objects
    tls: []
    # Annotations of the Ingress. The ingress controller must connect to the servers with HTTPS, and most controllers
    # need an annotation for that.
    # @schema yaml
    annotations: null
  # Shows the connections per second between services in the UI. This needs a Prometheus server that scrapes the
  # sidecars.
  metrics:
    # true, false, or "-" to enable the UI's metrics if baseURL is set.
    # @schema switch
    enabled: "-"
    # URL of the Prometheus server, such as http://prometheus-server.monitoring.
    # @schema {pattern: "^(https?://.+)?$"}
    baseURL: ""
  dashboardURLTemplates:
    # URL of the dashboard link on each service's page, such as
    # https://grafana.example/d/mesh?var-service={{Service.Name}}
    # @schema {pattern: "^(https?://.+)?$"}
    service: ""

# Sidecar injection, and the operator that performs it. Pod settings in this block, such as replicas, resources and
# affinity, apply to the operator's pods.
connectInject:
  # If false, no pod gets a sidecar, regardless of its annotations. "-" follows global.enabled.
  # @schema switch
  enabled: true
  # If true, every pod gets a sidecar unless the pod or its namespace opts out with "false". If false, a pod gets a
  # sidecar only if its annotation or its namespace's label lictor.dev/connect-inject is "true". The prefix
  # consul.hashicorp.com/ works too.
  default: false
  # What happens while the operator is down to a new pod that gets its sidecar from its namespace's label or from
  # connectInject.default. Fail rejects the pod, and Ignore starts it unprotected. A pod with the annotation is always
  # rejected, and other pods are never affected.
  # @schema [Ignore, Fail]
  failurePolicy: Fail
  # If true, the operator evicts pods that missed their sidecar while it was down, or that started before the CNI plugin.
  # Their controllers then replace them. Pods that are older than their namespace's label are never evicted.
  replaceUnprotectedPods: true
  # Label selector for the namespaces in which injection is allowed: {matchLabels: ..., matchExpressions: ...}.
  # @schema yaml
  namespaceSelector: null
  # Names of the namespaces in which injection is allowed. "*" means all namespaces. Pods in kube-system, kube-public,
  # kube-node-lease and the chart's namespace never get a sidecar.
  # @schema namespaces
  k8sAllowNamespaces: ["*"]
  # Namespaces whose pods never get a sidecar. If connectInject.default is true, list the namespaces of your storage
  # provisioners here. Otherwise the servers wait for their volumes, while the provisioners wait for the servers.
  # @schema {items: {anyOf: [{const: ""}, {$ref: "#/definitions/namespace"}]}}
  k8sDenyNamespaces: [local-path-storage, longhorn-system, openebs, rook-ceph, gke-managed-cim, gmp-system]
  # If false, lictor ignores annotations with the prefix consul.hashicorp.com/. Use this while Consul runs in the same
  # cluster.
  consulAnnotations: true
  # Name of this Kubernetes cluster in the catalog, stored as the metadata k8s-cluster. If empty, the name is derived
  # from the UID of the namespace kube-system.
  # @schema {pattern: "^[A-Za-z0-9._-]*$"}
  cluster: ""
  # Settings for global.enableConsulNamespaces. They have no effect while that value is false.
  consulNamespaces:
    # Names each mesh namespace after its Kubernetes namespace. Only true is supported.
    # @schema [true, false, "true", "false"]
    mirroringK8S: true
  # Appends the namespace to each service name, as in web-staging, except in namespaces with qualified names. Upstreams
  # and intentions must include the suffix, so prefer global.enableConsulNamespaces. A name from the annotation
  # connect-service never gets the suffix. If you change this value, update the names in your upstreams and intentions.
  addK8SNamespaceSuffix: false
  # Clients that may call the HTTP hooks that sidecars relay: networks, or "node" for the node's address and the pod's
  # gateway. If empty, any client that has read the pod's spec may. The annotation lictor.dev/hook-sources overrides this
  # value. See docs/kubernetes/inject.md.
  # @schema {items: {type: string, pattern: "^(node|[0-9a-fA-F.:]+(/[0-9]{1,3})?)$"}}
  hookSources: []
  transparentProxy:
    # Enables the transparent proxy for injected pods, unless a pod or its namespace overrides this. Such a pod calls
    # services by their Kubernetes names and accepts connections only through the mesh. Without connectInject.cni, it
    # gets an init container that needs NET_ADMIN. If null, the transparent proxy is on. OpenShift needs an explicit
    # value. See docs/kubernetes/transparent.md.
    # @schema [true, false, null]
    defaultEnabled: null
    # Sends kubelet's probes through the sidecar in pods that use the transparent proxy. If false, the probed ports stay
    # open to all clients without mTLS.
    defaultOverwriteProbes: true
    # Shows each caller's address to applications that use the transparent proxy. If false, they see their own pod's
    # address. The annotation lictor.dev/transparent-proxy-caller-address overrides this value.
    defaultCallerAddress: true
  # A CNI plugin that sets up the transparent proxy's traffic redirection. With it, transparent pods need no privileged
  # init container and meet the Pod Security level "restricted". See docs/kubernetes/cni.md.
  cni:
    enabled: false
    # Directory of the CNI plugin binaries on each node. GKE uses /home/kubernetes/bin.
    # @schema {pattern: "^/"}
    cniBinDir: /opt/cni/bin
    # Directory of the CNI network configuration on each node.
    # @schema {pattern: "^/"}
    cniNetDir: /etc/cni/net.d
    # Namespace of the plugin's DaemonSet. It must allow hostPath volumes. If empty, the release's namespace is used.
    # @schema {maxLength: 63, pattern: "^([a-z0-9]([-a-z0-9]*[a-z0-9])?)?$"}
    namespace: ""
    # Log level of the plugin. If empty, global.logLevel is used.
    # @schema ["", trace, debug, info, warn, error, TRACE, DEBUG, INFO, WARN, ERROR]
    logLevel: ""
    # @schema resources
    resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {memory: 64Mi}}
    # Update strategy of the DaemonSet.
    # @schema yaml
    updateStrategy: null
    # Overrides for the securityContext of the DaemonSet's pods.
    # @schema yaml
    securityContext: null
    # Tolerations of the DaemonSet's pods. The plugin must run on every node that runs transparent pods.
    # @schema list
    tolerations: null
    priorityClassName: ""
  metrics:
    # Adds prometheus.io/scrape annotations to injected pods: true, false, or "-" to follow global.metrics.enabled.
    # @schema switch
    defaultEnabled: "-"
    # Serves the application's metrics together with the sidecar's metrics.
    defaultEnableMerging: false
    # @schema port
    defaultPrometheusScrapePort: 20200
    # @schema {pattern: "^/"}
    defaultPrometheusScrapePath: /metrics
    # Address on which sidecars serve their metrics, which include upstream names. With "::", Prometheus and all other
    # pods can read the metrics. With 127.0.0.1, only the sidecar's own pod can read them.
    # @schema ["::", 127.0.0.1]
    address: "::"
  sidecarProxy:
    # CPU and memory of each sidecar. Pod annotations override these values. The operator fits them to a namespace's
    # LimitRange and ResourceQuota; see docs/kubernetes/inject.md.
    # @schema resources
    resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {memory: 64Mi}}
    # Image pull Secrets for the sidecar image. They must exist in the namespace of each injected pod.
    # @schema pullSecrets
    imagePullSecrets: []
    # Number of worker threads in each sidecar. 0 means one per CPU, up to 2.
    # @schema {maximum: 255}
    concurrency: 0
    # Uses the post-quantum key exchange X25519MLKEM768 between sidecars. It protects recorded traffic from later
    # decryption by a quantum computer. Setting this to false saves CPU time in each TLS handshake.
    postQuantum: true
    lifecycle:
      # Whether a sidecar refuses new inbound mesh connections while it shuts down.
      defaultEnableShutdownDrainListeners: true
      # Seconds that a sidecar waits for open connections to close when it shuts down.
      defaultShutdownGracePeriodSeconds: 30
      # Port on 127.0.0.1 at which the sidecar serves its shutdown and startup paths.
      # @schema port
      defaultGracefulPort: 20600
      # A POST request to this path shuts the sidecar down.
      # @schema {pattern: "^/"}
      defaultGracefulShutdownPath: /graceful_shutdown
      # A request to this path gets its response once the sidecar is ready.
      # @schema {pattern: "^/"}
      defaultGracefulStartupPath: /graceful_startup
    # Startup timeout of a sidecar in seconds, including any time in which the servers are down. 0 means 600.
    defaultStartupFailureSeconds: 0
    # Seconds that a started sidecar may be unready before it is restarted. 0 means that it is never restarted.
    defaultLivenessFailureSeconds: 0
  # NetworkPolicies for injected pods. They take effect only if the cluster's network plugin enforces NetworkPolicy.
  networkPolicy:
    # Namespaces in which injected pods accept only mTLS connections through the sidecar. Without this policy, a client
    # can connect to the application's own port and bypass intentions. The network plugin still allows kubelet's probes.
    # The sidecar ports 20000 to 20007 stay open in every pod, so applications must not listen on them.
    # @schema {items: {$ref: "#/definitions/namespace"}}
    namespaces: []
    # NetworkPolicy ingress rules that open additional ports, for example for an ingress controller. For Prometheus, use
    # {ports: [{port: 20200}]}.
    # @schema objects
    ingress: []
  # Number of operator pods. Every replica serves the webhook, but only the elected leader writes to the catalog. Pods
  # that are already running do not depend on the operator.
  # @schema {minimum: 1}
  replicas: 2
  # @schema resources
  resources: {requests: {cpu: 20m, memory: 32Mi}, limits: {memory: 256Mi}}
  # Port of the admission webhook in the operator's pods. Change it if a firewall blocks this port between the API
  # server and the nodes. Private GKE clusters allow only 443 and 10250.
  # @schema {minimum: 1024, maximum: 65535}
  webhookPort: 9443
  # Runs the operator's pods on the host network. Use this if the API server cannot reach pod addresses, as on EKS with
  # a network plugin other than Amazon's. webhookPort and port 8080 must be free on the nodes.
  hostNetwork: false
  disruptionBudget:
    # Creates a PodDisruptionBudget if the operator has more than one replica.
    enabled: true
    # Number of operator pods that may be evicted at once. 0 means one pod.
    maxUnavailable: 0
  # @schema yaml
  affinity: null
  # Additional tolerations of the operator's pods. The built-in tolerations move a pod off a failed node after 30
  # seconds.
  # @schema list
  tolerations: null
  # @schema yaml
  nodeSelector: null
  # Priority class of the operator's pods. system-cluster-critical prevents eviction from a full node. On GKE, a
  # ResourceQuota must allow that class.
  priorityClassName: ""
  # @schema yaml
  annotations: null
  # Additional labels for the operator's objects and pods.
  # @schema texts
  extraLabels: {}

mesh:
  # Action for a connection that no intention matches: deny or allow.
  # @schema [deny, allow]
  defaultIntention: deny

# The Kubernetes Gateway API. The operator creates a Deployment, a Service and a ServiceAccount for each Gateway. The
# chart installs no Gateway API CRDs, so install them before or after lictor. Gateway pods use the sidecar's image and
# its settings for metrics and logging.
gatewayAPI:
  # If true, the operator may read all Secrets and ConfigMaps in the cluster, and manage all Deployments, Services and ServiceAccounts.
  # If null, the Gateway API is on only if Consul's values connectInject.apiGateway or apiGateway are set.
  # If false, in a cluster with that API, the operator may still mark the statuses of its Gateways as disabled.
  # @schema [true, false, null]
  enabled: null
  # If true, HTTPRoutes and GRPCRoutes can attach to Services, and transparent pods follow them. This needs no access to
  # Secrets or Deployments, and works without gatewayAPI.enabled. If null, it is on whenever gatewayAPI.enabled is.
  # @schema [true, false, null]
  meshRoutes: null
  # GatewayClasses that the operator creates if they do not exist. It does not change a class of another controller.
  # @schema {items: {type: string, maxLength: 253, pattern: "^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$"}}
  classNames: [lictor, consul]
  # Number of pods of a Gateway, until an autoscaler or a user scales it. The Gateway's annotation
  # lictor.dev/gateway-replicas overrides it.
  # @schema {minimum: 1, maximum: 65535}
  replicas: 1
  # Minimum number of pods when an autoscaler or a user scales a Gateway. 0 means no limit.
  # @schema {maximum: 65535}
  minReplicas: 0
  # Maximum number of pods when an autoscaler or a user scales a Gateway. 0 means no limit.
  # @schema {maximum: 65535}
  maxReplicas: 0
  # CPU and memory of each gateway pod. Connections and requests may use half of the memory limit; see
  # docs/reference/gateways.md. The Gateway's annotations override these values.
  # @schema resources
  resources: {requests: {cpu: 100m, memory: 64Mi}, limits: {memory: 256Mi}}
  service:
    # Type of each Gateway's Service. The Gateway's annotation lictor.dev/gateway-service-type overrides it.
    # @schema [LoadBalancer, NodePort, ClusterIP]
    type: LoadBalancer
    # Annotations of each Gateway's Service, for example to configure a cloud load balancer.
    # @schema yaml
    annotations: null
    # Selects the implementation of new load balancers. Annotations of a Gateway override this and the next two values;
    # see docs/kubernetes/gateway-production.md.
    loadBalancerClass: ""
    # Local keeps the clients' addresses, which network rules need. If empty, new load balancers get Local. Set Cluster
    # if your provider rejects that. It has no effect on the type ClusterIP.
    # @schema ["", Cluster, Local]
    externalTrafficPolicy: ""
    # The client networks that load balancers admit. An empty list admits all.
    # @schema {items: {type: string, pattern: "^[0-9a-fA-F.:]+/[0-9]{1,3}$"}}
    loadBalancerSourceRanges: []
  # The Gateway's annotation lictor.dev/gateway-priority-class overrides it.
  priorityClassName: ""
  # Names of the annotations that are copied from a Gateway to its Service, such as
  # external-dns.alpha.kubernetes.io/hostname.
  copiedAnnotations: []
  # @schema yaml
  nodeSelector: null
  # @schema list
  tolerations: null

# Terminating gateways put calls to services outside the mesh under intentions. See docs/traffic/egress.md. Like the
# next two kinds of gateway, they run in the release's namespace, with the sidecar's image and its settings for metrics
# and shutdown.
terminatingGateways:
  enabled: false
  # If empty, global.logLevel is used.
  # @schema ["", trace, debug, info, warn, error, TRACE, DEBUG, INFO, WARN, ERROR]
  logLevel: ""
  defaults:
    replicas: 1
    # Leaves the number of pods to an autoscaler, instead of setting `replicas`.
    autoscaled: false
    disruptionBudget:
      # Creates a PodDisruptionBudget if the gateway is autoscaled or has several replicas. Turn it off if you have
      # your own, because Kubernetes never evicts a pod with two budgets.
      enabled: true
    # Secrets and ConfigMaps to mount at /consul/userconfig/NAME, for the caFile, certFile and keyFile of linked services.
    # @schema volumes
    extraVolumes: []
    # CPU and memory of each pod. Connections and requests may use half of the memory limit.
    # @schema resources
    resources: {requests: {cpu: 100m, memory: 64Mi}, limits: {memory: 256Mi}}
    # @schema yaml
    affinity: null
    # They replace the default, which prefers a separate node for each pod.
    # @schema list
    topologySpreadConstraints: null
    # @schema list
    tolerations: null
    # @schema yaml
    nodeSelector: null
    priorityClassName: ""
    # @schema yaml
    annotations: null
    serviceAccount:
      # @schema yaml
      annotations: null
  # Each entry has a `name` and may override the keys of `defaults`. Annotations are merged. The name is the gateway's
  # service name, and the name of its TerminatingGateway resource.
  # @schema {items: {allOf: [{$ref: "#/definitions/gateway"}, {$ref: "#/properties/terminatingGateways/properties/defaults"}]}}
  gateways: [{name: terminating-gateway}]

# Ingress gateways expose mesh services to other clients, as an alternative to gatewayAPI. See docs/kubernetes/ingress.md.
ingressGateways:
  enabled: false
  # If empty, global.logLevel is used.
  # @schema ["", trace, debug, info, warn, error, TRACE, DEBUG, INFO, WARN, ERROR]
  logLevel: ""
  defaults:
    replicas: 1
    # Leaves the number of pods to an autoscaler, instead of setting `replicas`.
    autoscaled: false
    disruptionBudget:
      # Creates a PodDisruptionBudget if the gateway is autoscaled or has several replicas. Turn it off if you have
      # your own, because Kubernetes never evicts a pod with two budgets.
      enabled: true
    service:
      # @schema [ClusterIP, NodePort, LoadBalancer]
      type: ClusterIP
      # The ports of the gateway's listeners. Each entry may have a nodePort.
      # @schema gatewayPorts
      ports: [{port: 8080}, {port: 8443}]
      # @schema yaml
      annotations: null
      # Additional fields for the spec of the Service.
      # @schema yaml
      additionalSpec: null
    # Seconds that a terminating pod has to finish its connections. 0 means 10 more than
    # connectInject.sidecarProxy.lifecycle.defaultShutdownGracePeriodSeconds.
    # @schema {maximum: 86400}
    terminationGracePeriodSeconds: 0
    # CPU and memory of each pod. Connections and requests may use half of the memory limit.
    # @schema resources
    resources: {requests: {cpu: 100m, memory: 64Mi}, limits: {memory: 256Mi}}
    # @schema yaml
    affinity: null
    # They replace the default, which prefers a separate node for each pod.
    # @schema list
    topologySpreadConstraints: null
    # @schema list
    tolerations: null
    # @schema yaml
    nodeSelector: null
    priorityClassName: ""
    # @schema yaml
    annotations: null
    serviceAccount:
      # @schema yaml
      annotations: null
  # Each entry has a `name` and may override the keys of `defaults`. Annotations are merged. The name is the gateway's
  # service name, and the name of its IngressGateway resource.
  # @schema {items: {allOf: [{$ref: "#/definitions/gateway"}, {$ref: "#/properties/ingressGateways/properties/defaults"}]}}
  gateways: [{name: ingress-gateway}]

# A mesh gateway carries mesh traffic between datacenters whose pods cannot reach each other. See
# docs/kubernetes/datacenters.md.
meshGateway:
  enabled: false
  # If empty, global.logLevel is used.
  # @schema ["", trace, debug, info, warn, error, TRACE, DEBUG, INFO, WARN, ERROR]
  logLevel: ""
  replicas: 1
  # Leaves the number of pods to an autoscaler, instead of setting `replicas`.
  autoscaled: false
  disruptionBudget:
    # Creates a PodDisruptionBudget if the gateway is autoscaled or has several replicas. Turn it off if you have
    # your own, because Kubernetes never evicts a pod with two budgets.
    enabled: true
  # Networks that may connect, such as 10.0.0.0/8. If empty, all may. Include the local pods. The Service then
  # gets `externalTrafficPolicy: Local`, which keeps the clients' addresses, unless service.additionalSpec sets it.
  sourceCIDRs: []
  # The address at which other datacenters reach the gateway.
  wanAddress:
    # Service follows the gateway's Service: its load balancer, its node port or its cluster IP. NodeIP and NodeName use
    # the pod's node, and need hostPort or a node port. Static uses the value `static`.
    # @schema [Service, NodeIP, NodeName, Static]
    source: Service
    # Port for all sources except Service.
    # @schema port
    port: 443
    # IP address or host name for the source Static.
    # @schema {maxLength: 253, pattern: "^([-A-Za-z0-9._]*|[0-9A-Fa-f.]*:[0-9A-Fa-f.]*:[0-9A-Fa-f.:]*)$"}
    static: ""
  service:
    # @schema [LoadBalancer, NodePort, ClusterIP]
    type: LoadBalancer
    # @schema port
    port: 443
    # Node port for the types NodePort and LoadBalancer. With 0, Kubernetes assigns a port.
    # @schema {maximum: 65535}
    nodePort: 0
    # @schema yaml
    annotations: null
    # Additional fields for the spec of the Service.
    # @schema yaml
    additionalSpec: null
  # The gateway's service name in the catalog.
  # @schema {maxLength: 63, pattern: "^([a-z0-9]([-_a-z0-9]*[a-z0-9])?)?$"}
  consulServiceName: mesh-gateway
  # @schema port
  containerPort: 8443
  # Port on the pod's node that leads to the gateway, or 0 for none. It needs the Pod Security level "privileged".
  # @schema {maximum: 65535}
  hostPort: 0
  # @schema ["", ClusterFirst, ClusterFirstWithHostNet, Default]
  dnsPolicy: ""
  # CPU and memory of each pod. Connections and requests may use half of the memory limit.
  # @schema resources
  resources: {requests: {cpu: 100m, memory: 64Mi}, limits: {memory: 256Mi}}
  # @schema yaml
  affinity: null
  # They replace the default, which prefers a separate node for each pod.
  # @schema list
  topologySpreadConstraints: null
  # @schema list
  tolerations: null
  # @schema yaml
  nodeSelector: null
  priorityClassName: ""
  # @schema yaml
  annotations: null
  serviceAccount:
    # @schema yaml
    annotations: null

# Catalog sync registers Kubernetes Services in the catalog, even if their pods have no sidecar. See
# docs/kubernetes/sync.md.
syncCatalog:
  # true, false, or "-" to follow global.enabled.
  # @schema switch
  enabled: false
  # Whether to sync Services that lack the annotation service-sync.
  default: true
  # @schema namespaces
  k8sAllowNamespaces: ["*"]
  # @schema {items: {$ref: "#/definitions/namespace"}}
  k8sDenyNamespaces: [kube-system, kube-public]
  # Prefix for the name of each synced service.
  consulPrefix: ""
  # Appends the namespace to the name of each synced service, as in web-shop.
  addK8SNamespaceSuffix: true
  # Tag of each synced instance. If empty, the tag is k8s.
  k8sTag: ""
  # Catalog node that holds the synced instances. If empty, the node is k8s-sync-CLUSTER.
  consulNodeName: ""
  syncClusterIPServices: true
  # Registers the endpoints of a LoadBalancer Service instead of its external address.
  syncLoadBalancerEndpoints: false
  # Which node address to register for a NodePort Service.
  # @schema [ExternalFirst, ExternalOnly, InternalOnly]
  nodePortSyncType: ExternalFirst

# The CRDs for intentions and other mesh settings.
crds:
  # Installs and upgrades the CRDs.
  install: true
  # Keeps the CRDs after `helm uninstall`. Deleting a CRD also deletes its custom resources, such as intentions.
  keep: true
  # Further namespaces whose custom resources may configure any service and the whole mesh, like those in the chart's
  # namespace. Anyone who can write custom resources there controls all intentions.
  # @schema {items: {$ref: "#/definitions/namespace"}}
  adminNamespaces: []

# Objects for the Prometheus Operator and Grafana.
monitoring:
  # Labels for all monitoring objects. Use the labels that your Prometheus and Grafana select.
  # @schema texts
  labels: {grafana_dashboard: "1"}
  # Creates a ServiceMonitor and PodMonitors for the servers, the operator, the sidecars and the gateways.
  monitors: false
  # Creates a PrometheusRule with alerts.
  rules: false
  # Creates ConfigMaps with Grafana dashboards.
  dashboards: false
  # Secret with the ACL token for scraping the servers. The token needs the rule `agent_prefix "" { policy = "read" }`.
  # Without a token, the servers are not scraped.
  serverToken:
    secretName: ""
    secretKey: ""

tests:
  # Includes the checks that `helm test` runs.
  enabled: true

# Additional Kubernetes objects to install. Each entry is YAML or a YAML string, and may contain Helm templates.
# @schema {items: {type: [object, string]}}
extraObjects: []
