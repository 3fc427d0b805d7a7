# Unsupported keys, mostly from Consul's chart. If the values set any of them, Helm fails and lists each one with the
# reason given here. The values null, false, "", "-", [] and {} are accepted, and so is any key in a block that has
# `enabled: false`. deprecated.yaml lists the older keys that still work.

# Keys that have another name in this chart.
renamed:
  connectInject.metricsAddress: connectInject.metrics.address
  server.image: global.image
  server.logLevel: global.logLevel
  server.extraLabels: global.extraLabels
  connectInject.image: global.imageK8S
  connectInject.imageConsul: global.imageConsulDataplane
  connectInject.logLevel: global.logLevel
  connectInject.extraLabels: global.extraLabels
  connectInject.disruptionBudget.minAvailable: connectInject.disruptionBudget.maxUnavailable
  syncCatalog.image: global.imageK8S
  syncCatalog.logLevel: global.logLevel
  syncCatalog.extraLabels: global.extraLabels
  syncCatalog.annotations: connectInject.annotations
  syncCatalog.affinity: connectInject.affinity
  syncCatalog.nodeSelector: connectInject.nodeSelector
  syncCatalog.priorityClassName: connectInject.priorityClassName
  syncCatalog.resources: connectInject.resources
  syncCatalog.tolerations: connectInject.tolerations

# Keys that accept only the given value.
always:
  global.tls.enabled: true
  global.tls.verify: true
  global.tls.httpsOnly: true
  global.acls.manageSystemACLs: true
  server.connect: true
  server.ports.serflan.port: 8301
  ui.metrics.provider: prometheus
  connectInject.sidecarProxy.lifecycle.defaultEnabled: true
  syncCatalog.toConsul: true

# Keys of unsupported features, with the reason or the alternative.
never:
  server.quotas: use server.extraConfig.limits.quotas
  server.egress: use server.networkPolicy.egress
  connectInject.networkPolicy.ports: use connectInject.networkPolicy.ingress
  global.peering.enabled: cluster peering is not supported
  global.adminPartitions.enabled: admin partitions are a Consul Enterprise feature and are not supported
  global.enableConsulNamespaces: Consul namespaces are a Consul Enterprise feature and are not supported
  global.enablePodSecurityPolicies: Kubernetes has removed PodSecurityPolicy; the chart's pods meet the Pod Security level "restricted"
  global.secretsBackend.vault.enabled: Vault is not supported; use Kubernetes Secrets
  global.acls.createReplicationToken: the chart does not support federation between datacenters
  global.acls.replicationToken.secretName: the chart does not support federation between datacenters
  global.acls.partitionToken.secretName: admin partitions are a Consul Enterprise feature and are not supported
  global.federation.enabled: the chart does not support federation between datacenters
  global.metrics.enableHostMetrics: use node_exporter for host metrics
  global.metrics.enableTelemetryCollector: there is no telemetry collector; use monitoring.monitors to let Prometheus scrape the pods
  global.metrics.prefixFilter.allowList: use server.extraConfig.telemetry.prefix_filter
  global.metrics.prefixFilter.blockList: use server.extraConfig.telemetry.prefix_filter
  global.metrics.datadog.enabled: use server.extraConfig.telemetry.dogstatsd_addr
  global.generateManifests: "use `helm template` or the manifests in deploy/kubernetes"
  global.trustedCAs: the chart's components verify the servers only with the mesh CA
  server.enableAgentDebug: use server.extraConfig.enable_debug
  server.exposeGossipAndRPCPorts: the servers cannot use host ports
  server.exposeService.enabled: use extraObjects to add a Service that selects the server pods
  server.service.annotations: use extraObjects to add a Service with your annotations
  server.serviceAccount.annotations: ServiceAccount annotations are not supported
  server.containerSecurityContext.server: the server container already meets the Pod Security level "restricted"
  server.extraContainers: use extraObjects to run the containers in separate pods
  server.snapshotAgent.enabled: "the servers save snapshots themselves; set server.extraConfig.snapshot.interval, for example to 1h"
  server.auditLogs.enabled: audit logs are a Consul Enterprise feature and are not supported
  externalServers.useSystemRoots: the servers' certificates come from the mesh CA; use externalServers.caCert
  client.enabled: lictor needs no client agents on Kubernetes nodes
  dns.enableRedirection: use dns.coredns.manage to forward the domain from cluster DNS
  dns.proxy.enabled: the servers answer DNS queries without a proxy
  syncCatalog.toK8S: use dns.coredns.manage to let pods resolve catalog services through DNS
  syncCatalog.k8sSourceNamespace: use syncCatalog.k8sAllowNamespaces
  syncCatalog.ingress.enabled: catalog sync registers only Services, not Ingresses
  syncCatalog.serviceAccount.annotations: ServiceAccount annotations are not supported
  connectInject.cni.multus: Multus is not supported; remove the value to chain the plugin to the default network
  connectInject.consulNode.meta: custom metadata on catalog nodes is not supported
  connectInject.envoyExtraArgs: lictor uses its own sidecar instead of Envoy
  connectInject.serviceAccount.annotations: ServiceAccount annotations are not supported
  connectInject.sidecarProxy.lifecycle.defaultStartupGracePeriodSeconds: the application already waits until its sidecar is ready
  meshGateway.enabled: gateways are not supported
  ingressGateways.enabled: gateways are not supported
  terminatingGateways.enabled: gateways are not supported
  prometheus.enabled: the chart does not install Prometheus; use monitoring.monitors with your own Prometheus
  telemetryCollector.enabled: there is no telemetry collector; use monitoring.monitors to let Prometheus scrape the pods

# Keys that are accepted and ignored. They configure Consul components that lictor does not need, mostly Jobs.
unneeded:
  - controller
  - global.argocd
  - global.consulAPITimeout
  - global.crds
  - global.enterpriseLicense
  - global.experiments
  - global.generateManifestsStorage
  - global.generateManifestsStorageClassName
  - global.installK8sNetworkingCRDs
  - global.podSecurityContext
  - global.acls.annotations
  - global.acls.logLevel
  - global.acls.nodeSelector
  - global.acls.resources
  - global.acls.tolerations
  - global.gossipEncryption.autoGenerate
  - global.gossipEncryption.logLevel
  - global.metrics.disableAgentHostName
  - global.metrics.enableGatewayMetrics
  - global.openshift.crds
  - global.openshift.isOcpGreaterthan4_18
  - global.openshift.upgradeTo419From418
  - global.tls.annotations
  - global.tls.logLevel
  - externalServers.skipServerWatch
  - ui.service.nodePort.http
  - ui.service.port.http
  - syncCatalog.aclSyncToken
  - syncCatalog.cleanupNodeOnRemoval
  - syncCatalog.consulNamespaces
  - syncCatalog.consulWriteInterval
  - syncCatalog.k8sPrefix
  - syncCatalog.metrics
  - connectInject.aclBindingRuleSelector
  - connectInject.aclInjectToken
  - connectInject.apiGateway
  - connectInject.consulNamespaces
  - connectInject.dataplaneAsSidecarInitContainer
  - connectInject.globalConfigACLToken
  - connectInject.initContainer
  - connectInject.metrics.defaultMergedMetricsPort
  - connectInject.overrideAuthMethodName
  - webhookCertManager
