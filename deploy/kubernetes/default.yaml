---
# Source: lictor/templates/operator.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: lictor-operator
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: lictor
      app.kubernetes.io/instance: lictor
      app.kubernetes.io/component: operator
---
# Source: lictor/templates/cleanup-rbac.yaml
# Permissions for the operator's cleanup after an uninstall. An annotation makes `helm uninstall` keep these objects.
# The operator removes its changes outside the release first, and these objects last. It removes the annotation
# beforehand, to detect whether a new installation has taken the objects over. The patch verb that this needs grants
# no additional permissions.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: lictor-operator
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
automountServiceAccountToken: false
---
# Source: lictor/templates/server-rbac.yaml
# Servers review ServiceAccount tokens, publish the mesh root certificates and look up the other servers. External
# servers need the same permissions.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: lictor-server
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
automountServiceAccountToken: false
---
# Source: lictor/templates/ca-backup.yaml
# The servers keep a copy of the mesh CA here. The chart creates this Secret so that an uninstall removes it.
apiVersion: v1
kind: Secret
metadata:
  name: lictor-ca-backup
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
---
# Source: lictor/templates/operator.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: lictor-operator
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
data:
  operator.json: |
    {
      "cluster": "",
      "datacenter": "dc1",
      "dns": {
        "manage": false
      },
      "domain": "consul",
      "fullname": "lictor",
      "inject": {
        "adminNamespaces": [],
        "allowByDefault": false,
        "allowedNamespaces": [],
        "closedNamespaces": [],
        "default": false,
        "excludedNamespaces": [
          "local-path-storage",
          "longhorn-system",
          "openebs",
          "rook-ceph",
          "gke-managed-cim",
          "gmp-system"
        ],
        "ignoreConsulAnnotations": false,
        "namespaceSelector": "kubernetes.azure.com/managedby notin (aks)",
        "namespaceSuffix": false
      },
      "logJson": false,
      "logLevel": "info",
      "namespace": "lictor",
      "servers": {
        "makeKeys": true,
        "name": "server.dc1.consul"
      },
      "sidecar": {
        "concurrency": 0,
        "image": "localhost/lictor-sidecar:0.5.0",
        "imagePullPolicy": "",
        "imagePullSecrets": [],
        "lifecycle": {
          "drainListeners": true,
          "gracefulPort": 20600,
          "gracefulShutdownPath": "/graceful_shutdown",
          "gracefulStartupPath": "/graceful_startup",
          "shutdownGracePeriodSeconds": 30
        },
        "livenessFailureSeconds": 0,
        "logJson": false,
        "logLevel": "info",
        "metrics": {
          "address": "::",
          "enabled": false,
          "merging": false,
          "path": "/metrics",
          "port": 20200
        },
        "postQuantum": true,
        "resources": {
          "limits": {
            "memory": "64Mi"
          },
          "requests": {
            "cpu": "10m",
            "memory": "16Mi"
          }
        },
        "runAsUser": 65532,
        "startupFailureSeconds": 600,
        "transparentProxy": {
          "enabled": true,
          "overwriteProbes": true
        }
      },
      "syncCatalog": {
        "allowedNamespaces": [],
        "clusterIpServices": true,
        "default": true,
        "deniedNamespaces": [
          "kube-system",
          "kube-public"
        ],
        "enabled": false,
        "loadBalancerEndpoints": false,
        "namespaceSuffix": true,
        "node": "",
        "nodePortSyncType": "ExternalFirst",
        "prefix": "",
        "tag": "k8s"
      },
      "webhook": {
        "listen": "[::]:9443"
      }
    }
---
# Source: lictor/templates/operator.yaml
# The operator records here when namespaces turn injection on, so that it never replaces their older pods.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lictor-injection-history
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
---
# Source: lictor/templates/operator.yaml
# The operator records the owners of service names here, so that it can rebuild the servers' state.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lictor-checkpoint
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
---
# Source: lictor/templates/operator.yaml
# The operator records the pods that have certificates here, so that a rebuild keeps deleted pods revoked.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lictor-security-records
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  # The records belong to the servers' data, which survives an uninstall.
  annotations: {helm.sh/resource-policy: keep}
---
# Source: lictor/templates/roots.yaml
# The servers write the mesh root certificates to the key roots.pem. The operator copies them to the namespaces that
# allow injection. The chart creates this ConfigMap so that an uninstall removes it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lictor-roots
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
---
# Source: lictor/templates/server.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: lictor-server
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
data:
  server.json: |
    {
      "acl": {
        "default_policy": "deny",
        "enabled": true
      },
      "addresses": {
        "dns": "0.0.0.0",
        "grpc_tls": "0.0.0.0",
        "http": "127.0.0.1 unix:///data/http.sock",
        "https": "0.0.0.0"
      },
      "bind_addr": "0.0.0.0",
      "bootstrap_expect": 1,
      "connect": {
        "ca_config": {
          "leaf_cert_ttl": "24h"
        }
      },
      "data_dir": "/data",
      "datacenter": "dc1",
      "default_intention_policy": "deny",
      "disable_keyring_file": true,
      "domain": "consul",
      "kubernetes": {
        "ca_backup_secret": "lictor-ca-backup",
        "enabled": true,
        "identify_callers": true,
        "namespace": "lictor",
        "operator_service_account": "lictor/lictor-operator",
        "roots_config_map": "lictor-roots"
      },
      "limits": {
        "quotas": {
          "checks": 100000,
          "kv_bytes": 67108864,
          "nodes": 10000,
          "services": 100000,
          "sessions": 10000
        },
        "request_limits": {
          "mode": "disabled",
          "read_rate": -1,
          "write_rate": -1
        }
      },
      "log_json": false,
      "log_level": "info",
      "ports": {
        "dns": 8600,
        "grpc": -1,
        "grpc_tls": 8503,
        "http": 8500,
        "https": 8501,
        "serf_lan": 8301,
        "serf_wan": -1,
        "server": 8300
      },
      "server": true,
      "tls": {
        "auto": true,
        "auto_names": [
          "lictor-server.lictor.svc",
          "lictor-server.lictor.svc.cluster.local"
        ],
        "internal_rpc": {
          "ca_file": "/etc/lictor-keys/ca.pem",
          "cert_file": "/etc/lictor-keys/server.pem",
          "key_file": "/etc/lictor-keys/server-key.pem",
          "verify_incoming": true,
          "verify_outgoing": true,
          "verify_server_hostname": true
        }
      },
      "ui_config": {
        "enabled": true
      }
    }
---
# Source: lictor/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/component: crd
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: lictor
    app.kubernetes.io/version: 0.5.0
    gateway.networking.k8s.io/policy: Direct
    helm.sh/chart: lictor-0.5.0
  name: gatewayaccesspolicies.lictor.dev
spec:
  group: lictor.dev
  names:
    categories:
    - lictor
    kind: GatewayAccessPolicy
    listKind: GatewayAccessPolicyList
    plural: gatewayaccesspolicies
    singular: gatewayaccesspolicy
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Accepted")].status
      name: Accepted
      type: string
    - jsonPath: .status.conditions[?(@.type=="ResolvedRefs")].status
      name: ResolvedRefs
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Rules that the clients of Gateways or routes must all pass. Several
          policies add up.
        properties:
          spec:
            description: Rules that the clients of Gateways or routes must all pass.
              Several policies add up.
            properties:
              allowedNetworks:
                description: Addresses or networks, such as `10.0.0.0/8`. Other clients
                  are denied.
                items:
                  maxLength: 4096
                  type: string
                maxItems: 16384
                minItems: 1
                type: array
              deniedNetworks:
                description: Addresses or networks whose clients are denied, even
                  if they are also allowed.
                items:
                  maxLength: 4096
                  type: string
                maxItems: 16384
                type: array
              externalAuth:
                description: A Service that decides each request.
                properties:
                  backendRef:
                    description: The Service. One in another namespace needs a ReferenceGrant.
                    properties:
                      name:
                        description: Name of the Service.
                        maxLength: 4096
                        type: string
                      namespace:
                        description: Namespace of the Service. The default is that
                          of the policy.
                        maxLength: 4096
                        type: string
                      port:
                        description: Port of the Service.
                        maximum: 65535
                        minimum: 0
                        type: integer
                    required:
                    - name
                    - port
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  forwardBody:
                    description: Sends the request's body.
                    properties:
                      maxSize:
                        description: Maximum size in bytes. A request with a longer
                          body gets status 413.
                        maximum: 1048576
                        minimum: 0
                        type: integer
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  grpc:
                    description: Settings for the protocol `GRPC`.
                    properties:
                      allowedHeaders:
                        description: Request headers that the service receives. The
                          default is all.
                        items:
                          maxLength: 4096
                          type: string
                        maxItems: 64
                        type: array
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  http:
                    description: Settings for the protocol `HTTP`.
                    properties:
                      allowedHeaders:
                        description: Request headers that the service receives besides
                          `Host` and `Authorization`.
                        items:
                          maxLength: 4096
                          type: string
                        maxItems: 64
                        type: array
                      allowedResponseHeaders:
                        description: Headers of the service's response that the backend
                          receives. The default is none.
                        items:
                          maxLength: 4096
                          type: string
                        maxItems: 64
                        type: array
                      path:
                        description: Text that precedes the request's path, such as
                          `/check`.
                        maxLength: 4096
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  protocol:
                    description: '`GRPC` is Envoy''s authorization API.'
                    enum:
                    - HTTP
                    - GRPC
                    type: string
                  timeout:
                    description: Timeout for the decision, up to `1m`. The default
                      is `5s`.
                    maxLength: 32
                    pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                    type: string
                required:
                - protocol
                - backendRef
                type: object
                x-kubernetes-preserve-unknown-fields: true
              jwt:
                description: Requires a valid JSON Web Token.
                properties:
                  providers:
                    description: A token from any of these providers is accepted.
                    items:
                      description: An accepted issuer of tokens.
                      properties:
                        name:
                          description: Name of a JWTProvider.
                          maxLength: 4096
                          type: string
                        verifyClaims:
                          description: Claims that the token must all have.
                          items:
                            description: A required claim.
                            properties:
                              path:
                                description: The keys that lead to the claim.
                                items:
                                  maxLength: 4096
                                  type: string
                                maxItems: 64
                                type: array
                              value:
                                description: Value of the claim.
                                maxLength: 4096
                                type: string
                            required:
                            - path
                            - value
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          maxItems: 64
                          type: array
                      required:
                      - name
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 64
                    minItems: 1
                    type: array
                required:
                - providers
                type: object
                x-kubernetes-preserve-unknown-fields: true
              maxBodyBytes:
                description: Maximum size of a request's body.
                maximum: 9007199254740992
                minimum: 1
                type: integer
              rateLimit:
                description: Limits the requests of each client on each pod of the
                  gateway.
                properties:
                  burst:
                    description: Number of requests that a client may send at once.
                      The default is `requests`.
                    maximum: 1000000000
                    minimum: 1
                    type: integer
                  per:
                    description: Length of the period, up to `24h`. The default is
                      `1s`.
                    maxLength: 32
                    pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                    type: string
                  requests:
                    description: Number of requests in each period.
                    maximum: 1000000000
                    minimum: 1
                    type: integer
                required:
                - requests
                type: object
                x-kubernetes-preserve-unknown-fields: true
              targetRefs:
                description: The protected objects in the policy's namespace.
                items:
                  description: A Gateway or a route, or one section of it.
                  properties:
                    group:
                      description: API group of the object.
                      enum:
                      - gateway.networking.k8s.io
                      type: string
                    kind:
                      description: Kind of the object.
                      enum:
                      - Gateway
                      - ListenerSet
                      - HTTPRoute
                      - GRPCRoute
                      - TCPRoute
                      - TLSRoute
                      type: string
                    name:
                      description: Name of the object.
                      maxLength: 253
                      type: string
                    sectionName:
                      description: Name of a Gateway's listener or of a route's rule.
                        The default is all of them.
                      maxLength: 253
                      minLength: 1
                      type: string
                  required:
                  - kind
                  - name
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                maxItems: 64
                minItems: 1
                type: array
            required:
            - targetRefs
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            description: The conditions Accepted and ResolvedRefs.
            type: object
            x-kubernetes-preserve-unknown-fields: true
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: lictor/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/component: crd
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: lictor
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: lictor-0.5.0
  name: ingressgateways.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: IngressGateway
    listKind: IngressGatewayList
    plural: ingressgateways
    shortNames:
    - ingress-gateway
    singular: ingressgateway
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Whether the servers store the object
      jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - description: Time of the last successful sync
      jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Whether the object is enforced
      jsonPath: .status.conditions[?(@.type=="Effective")].status
      name: Effective
      type: string
    - description: Why the object is not effective
      jsonPath: .status.conditions[?(@.status=="False")].reason
      name: Reason
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Listeners of the ingress gateway that has this object's name.
        properties:
          spec:
            description: Listeners of the ingress gateway that has this object's name.
            properties:
              defaults:
                description: Limits for services that set none of their own.
                properties:
                  maxConcurrentRequests:
                    description: Maximum number of concurrent requests.
                    minimum: 0
                    type: integer
                  maxConnections:
                    description: Maximum number of connections.
                    minimum: 0
                    type: integer
                  maxPendingRequests:
                    description: Maximum number of requests waiting for a connection.
                    minimum: 0
                    type: integer
                  passiveHealthCheck:
                    description: Settings for temporarily ejecting failing instances.
                    properties:
                      baseEjectionTime:
                        description: Duration of an instance's first ejection.
                        maxLength: 32
                        pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                        type: string
                      enforcingConsecutive5xx:
                        description: Percentage chance that an instance is ejected
                          after consecutive 5xx responses.
                        maximum: 100
                        minimum: 0
                        type: integer
                      interval:
                        description: Interval between ejection checks.
                        maxLength: 32
                        pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                        type: string
                      maxEjectionPercent:
                        description: Maximum percentage of instances ejected at once.
                        maximum: 100
                        minimum: 0
                        type: integer
                      maxFailures:
                        description: Number of consecutive failures that causes an
                          ejection.
                        minimum: 0
                        type: integer
                    type: object
                type: object
              listeners:
                description: The gateway's ports, and the services behind them.
                items:
                  description: One port of the gateway.
                  properties:
                    access:
                      description: Rules for the clients of all services of the listener.
                      properties:
                        allowedNetworks:
                          description: Addresses or networks, such as `10.0.0.0/8`.
                            Other clients are denied.
                          items:
                            maxLength: 4096
                            type: string
                          maxItems: 16384
                          minItems: 1
                          type: array
                        deniedNetworks:
                          description: Addresses or networks whose clients are denied,
                            even if they are also allowed.
                          items:
                            maxLength: 4096
                            type: string
                          maxItems: 16384
                          type: array
                        externalAuth:
                          description: A mesh service that decides each request.
                          properties:
                            allowedHeaders:
                              description: Request headers for the service. HTTP also
                                gets `Authorization`, and gRPC gets all by default.
                              items:
                                maxLength: 4096
                                type: string
                              maxItems: 64
                              type: array
                            allowedResponseHeaders:
                              description: Headers of the service's response that
                                the backend receives.
                              items:
                                maxLength: 4096
                                type: string
                              maxItems: 64
                              type: array
                            forwardBodyBytes:
                              description: Maximum size of the body that the service
                                receives. A longer body gets status 413.
                              minimum: 0
                              type: integer
                            path:
                              description: Text that precedes the request's path,
                                such as `/check`.
                              maxLength: 4096
                              type: string
                            protocol:
                              description: '`http` (the default), or `grpc` for Envoy''s
                                authorization API.'
                              maxLength: 4096
                              type: string
                            service:
                              description: Name of the service in the catalog, such
                                as `sso` or `sso.NAMESPACE`.
                              maxLength: 4096
                              type: string
                            timeout:
                              description: Timeout for the decision, up to `1m`. The
                                default is `5s`.
                              maxLength: 32
                              pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                              type: string
                          required:
                          - service
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        maxBodyBytes:
                          description: Maximum size of a request's body.
                          maximum: 9007199254740992
                          minimum: 1
                          type: integer
                        rateLimit:
                          description: Limits the requests of each client on each
                            pod of the gateway.
                          properties:
                            burst:
                              description: Number of requests that a client may send
                                at once. The default is `requests`.
                              maximum: 1000000000
                              minimum: 1
                              type: integer
                            per:
                              description: Length of the period, up to `24h`. The
                                default is `1s`.
                              maxLength: 32
                              pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                              type: string
                            requests:
                              description: Number of requests in each period.
                              maximum: 1000000000
                              minimum: 1
                              type: integer
                          required:
                          - requests
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    clients:
                      description: How the listener learns the address of its clients,
                        and how it limits them.
                      properties:
                        maxConnections:
                          description: Maximum number of connections of one client.
                          minimum: 0
                          type: integer
                        proxyProtocol:
                          description: Whether each connection starts with a PROXY
                            protocol header.
                          type: boolean
                        trustedHops:
                          description: Number of HTTP proxies that append to `x-forwarded-for`.
                          minimum: 0
                          type: integer
                        trustedProxies:
                          description: Addresses or networks of the proxies. An empty
                            list trusts every peer.
                          items:
                            maxLength: 4096
                            type: string
                          maxItems: 1024
                          type: array
                      type: object
                    headers:
                      description: Headers that the listener adds for all of its services.
                      properties:
                        forwarded:
                          description: Adds `x-forwarded-host`, `x-forwarded-port`
                            and `x-real-ip` to requests.
                          type: boolean
                        hsts:
                          description: The `strict-transport-security` header of responses
                            over HTTPS, such as `max-age=31536000`.
                          maxLength: 4096
                          type: string
                      type: object
                    port:
                      description: Port in the gateway's pods. The chart value `service.ports`
                        of the gateway must list it.
                      maximum: 65535
                      minimum: 1
                      type: integer
                    protocol:
                      description: '`tcp` (the default), `http`, `http2` or `grpc`.
                        It must match the services'' protocol.'
                      maxLength: 4096
                      type: string
                    redirectToHTTPS:
                      description: Redirects the requests that clients send without
                        TLS.
                      properties:
                        port:
                          description: The port that clients use for HTTPS. The default
                            is 443.
                          maximum: 65535
                          minimum: 0
                          type: integer
                        statusCode:
                          description: 301, 302, 303, 307 or 308. The default is 308.
                          maximum: 65535
                          minimum: 0
                          type: integer
                      type: object
                    services:
                      description: The exposed services. A `tcp` listener has exactly
                        one.
                      items:
                        description: A service behind a listener.
                        properties:
                          access:
                            description: Rules for the service's clients, in addition
                              to those of the listener.
                            properties:
                              allowedNetworks:
                                description: Addresses or networks, such as `10.0.0.0/8`.
                                  Other clients are denied.
                                items:
                                  maxLength: 4096
                                  type: string
                                maxItems: 16384
                                minItems: 1
                                type: array
                              deniedNetworks:
                                description: Addresses or networks whose clients are
                                  denied, even if they are also allowed.
                                items:
                                  maxLength: 4096
                                  type: string
                                maxItems: 16384
                                type: array
                              externalAuth:
                                description: A mesh service that decides each request.
                                properties:
                                  allowedHeaders:
                                    description: Request headers for the service.
                                      HTTP also gets `Authorization`, and gRPC gets
                                      all by default.
                                    items:
                                      maxLength: 4096
                                      type: string
                                    maxItems: 64
                                    type: array
                                  allowedResponseHeaders:
                                    description: Headers of the service's response
                                      that the backend receives.
                                    items:
                                      maxLength: 4096
                                      type: string
                                    maxItems: 64
                                    type: array
                                  forwardBodyBytes:
                                    description: Maximum size of the body that the
                                      service receives. A longer body gets status
                                      413.
                                    minimum: 0
                                    type: integer
                                  path:
                                    description: Text that precedes the request's
                                      path, such as `/check`.
                                    maxLength: 4096
                                    type: string
                                  protocol:
                                    description: '`http` (the default), or `grpc`
                                      for Envoy''s authorization API.'
                                    maxLength: 4096
                                    type: string
                                  service:
                                    description: Name of the service in the catalog,
                                      such as `sso` or `sso.NAMESPACE`.
                                    maxLength: 4096
                                    type: string
                                  timeout:
                                    description: Timeout for the decision, up to `1m`.
                                      The default is `5s`.
                                    maxLength: 32
                                    pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                                    type: string
                                required:
                                - service
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                              maxBodyBytes:
                                description: Maximum size of a request's body.
                                maximum: 9007199254740992
                                minimum: 1
                                type: integer
                              rateLimit:
                                description: Limits the requests of each client on
                                  each pod of the gateway.
                                properties:
                                  burst:
                                    description: Number of requests that a client
                                      may send at once. The default is `requests`.
                                    maximum: 1000000000
                                    minimum: 1
                                    type: integer
                                  per:
                                    description: Length of the period, up to `24h`.
                                      The default is `1s`.
                                    maxLength: 32
                                    pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                                    type: string
                                  requests:
                                    description: Number of requests in each period.
                                    maximum: 1000000000
                                    minimum: 1
                                    type: integer
                                required:
                                - requests
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          cors:
                            description: Cross-origin resource sharing.
                            properties:
                              allowCredentials:
                                description: Whether requests may carry cookies. It
                                  cannot be combined with the origin `*`.
                                type: boolean
                              allowHeaders:
                                description: Allowed request headers, or `*`.
                                items:
                                  maxLength: 4096
                                  type: string
                                maxItems: 64
                                type: array
                              allowMethods:
                                description: Allowed methods, or `*`.
                                items:
                                  maxLength: 4096
                                  type: string
                                maxItems: 64
                                type: array
                              allowOrigins:
                                description: Origins such as `https://example.com`
                                  or `https://*.example.com`, or `*`.
                                items:
                                  maxLength: 4096
                                  type: string
                                maxItems: 64
                                type: array
                              exposeHeaders:
                                description: Response headers that scripts may read.
                                items:
                                  maxLength: 4096
                                  type: string
                                maxItems: 64
                                type: array
                              maxAge:
                                description: How long browsers cache a preflight response.
                                maxLength: 32
                                pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                                type: string
                            type: object
                          hosts:
                            description: Host names that select this service. The
                              default is `NAME.ingress.*`.
                            items:
                              maxLength: 4096
                              type: string
                            maxItems: 1024
                            type: array
                          maxConcurrentRequests:
                            description: Maximum number of concurrent requests.
                            minimum: 0
                            type: integer
                          maxConnections:
                            description: Maximum number of connections.
                            minimum: 0
                            type: integer
                          maxPendingRequests:
                            description: Maximum number of requests waiting for a
                              connection.
                            minimum: 0
                            type: integer
                          name:
                            description: Name of the service, or `*` for all mesh
                              services with the listener's protocol.
                            maxLength: 4096
                            type: string
                          namespace:
                            description: Kubernetes namespace of the service, or `default`
                              for an unqualified name.
                            maxLength: 63
                            pattern: ^([*]|[a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                            type: string
                          partition:
                            description: Consul admin partition. Only `default` is
                              supported.
                            maxLength: 253
                            type: string
                            x-kubernetes-validations:
                            - message: 'is not supported: resources cannot name sameness
                                groups or partitions, and a Registration has no namespace'
                              rule: self in ['', 'default']
                          passiveHealthCheck:
                            description: Settings for temporarily ejecting failing
                              instances.
                            properties:
                              baseEjectionTime:
                                description: Duration of an instance's first ejection.
                                maxLength: 32
                                pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                                type: string
                              enforcingConsecutive5xx:
                                description: Percentage chance that an instance is
                                  ejected after consecutive 5xx responses.
                                maximum: 100
                                minimum: 0
                                type: integer
                              interval:
                                description: Interval between ejection checks.
                                maxLength: 32
                                pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                                type: string
                              maxEjectionPercent:
                                description: Maximum percentage of instances ejected
                                  at once.
                                maximum: 100
                                minimum: 0
                                type: integer
                              maxFailures:
                                description: Number of consecutive failures that causes
                                  an ejection.
                                minimum: 0
                                type: integer
                            type: object
                          requestHeaders:
                            description: Changes to request headers.
                            properties:
                              add:
                                additionalProperties:
                                  maxLength: 4096
                                  type: string
                                description: Headers to add. Existing values are kept.
                                maxProperties: 64
                                type: object
                              remove:
                                description: Names of headers to remove.
                                items:
                                  maxLength: 4096
                                  type: string
                                maxItems: 64
                                type: array
                              set:
                                additionalProperties:
                                  maxLength: 4096
                                  type: string
                                description: Headers to set. Existing values are replaced.
                                maxProperties: 64
                                type: object
                            type: object
                          responseHeaders:
                            description: Changes to response headers.
                            properties:
                              add:
                                additionalProperties:
                                  maxLength: 4096
                                  type: string
                                description: Headers to add. Existing values are kept.
                                maxProperties: 64
                                type: object
                              remove:
                                description: Names of headers to remove.
                                items:
                                  maxLength: 4096
                                  type: string
                                maxItems: 64
                                type: array
                              set:
                                additionalProperties:
                                  maxLength: 4096
                                  type: string
                                description: Headers to set. Existing values are replaced.
                                maxProperties: 64
                                type: object
                            type: object
                          tls:
                            description: TLS settings for the service's hosts.
                            properties:
                              sds:
                                description: A certificate from Envoy's secret discovery
                                  service.
                                properties:
                                  certResource:
                                    description: Name of the certificate.
                                    maxLength: 4096
                                    type: string
                                  clusterName:
                                    description: Envoy cluster of the discovery service.
                                    maxLength: 4096
                                    type: string
                                type: object
                            type: object
                        type: object
                      maxItems: 1024
                      type: array
                    tls:
                      description: TLS settings for this listener.
                      properties:
                        cipherSuites:
                          description: Allowed cipher suites.
                          items:
                            maxLength: 4096
                            type: string
                          maxItems: 64
                          type: array
                        enabled:
                          description: Whether to serve TLS with a certificate from
                            the mesh CA.
                          type: boolean
                        sds:
                          description: A certificate from Envoy's secret discovery
                            service.
                          properties:
                            certResource:
                              description: Name of the certificate.
                              maxLength: 4096
                              type: string
                            clusterName:
                              description: Envoy cluster of the discovery service.
                              maxLength: 4096
                              type: string
                          type: object
                        tlsMaxVersion:
                          description: Maximum TLS version.
                          enum:
                          - ""
                          - TLS_AUTO
                          - TLSv1_0
                          - TLSv1_1
                          - TLSv1_2
                          - TLSv1_3
                          type: string
                        tlsMinVersion:
                          description: Minimum TLS version.
                          enum:
                          - ""
                          - TLS_AUTO
                          - TLSv1_0
                          - TLSv1_1
                          - TLSv1_2
                          - TLSv1_3
                          type: string
                      type: object
                  type: object
                maxItems: 64
                type: array
              tls:
                description: TLS settings for all listeners.
                properties:
                  cipherSuites:
                    description: Allowed cipher suites.
                    items:
                      maxLength: 4096
                      type: string
                    maxItems: 64
                    type: array
                  enabled:
                    description: Whether to serve TLS with a certificate from the
                      mesh CA.
                    type: boolean
                  sds:
                    description: A certificate from Envoy's secret discovery service.
                    properties:
                      certResource:
                        description: Name of the certificate.
                        maxLength: 4096
                        type: string
                      clusterName:
                        description: Envoy cluster of the discovery service.
                        maxLength: 4096
                        type: string
                    type: object
                  tlsMaxVersion:
                    description: Maximum TLS version.
                    enum:
                    - ""
                    - TLS_AUTO
                    - TLSv1_0
                    - TLSv1_1
                    - TLSv1_2
                    - TLSv1_3
                    type: string
                  tlsMinVersion:
                    description: Minimum TLS version.
                    enum:
                    - ""
                    - TLS_AUTO
                    - TLSv1_0
                    - TLSv1_1
                    - TLSv1_2
                    - TLSv1_3
                    type: string
                type: object
            type: object
          status:
            description: Sync status of the object.
            properties:
              conditions:
                description: '`Synced` reports whether the servers store the object.
                  `Effective` reports whether it is enforced.'
                items:
                  description: A standard Kubernetes status condition.
                  properties:
                    lastTransitionTime:
                      description: Time of the last change of `status` or of the last
                        sync, in RFC 3339 format.
                      maxLength: 4096
                      type: string
                    message:
                      description: Human-readable explanation.
                      maxLength: 4096
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      type: integer
                    reason:
                      description: Machine-readable reason, in CamelCase.
                      maxLength: 4096
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`.'
                      maxLength: 4096
                      type: string
                    type:
                      description: '`Synced`, `Effective` or `Ready`.'
                      maxLength: 4096
                      type: string
                  type: object
                maxItems: 64
                type: array
              lastSyncedTime:
                description: Time of the last successful sync, in RFC 3339 format.
                maxLength: 4096
                type: string
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: lictor/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/component: crd
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: lictor
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: lictor-0.5.0
  name: jwtproviders.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: JWTProvider
    listKind: JWTProviderList
    plural: jwtproviders
    shortNames:
    - jwt-provider
    singular: jwtprovider
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Whether the servers store the object
      jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - description: Time of the last successful sync
      jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Whether the object is enforced
      jsonPath: .status.conditions[?(@.type=="Effective")].status
      name: Effective
      type: string
    - description: Why the object is not effective
      jsonPath: .status.conditions[?(@.status=="False")].reason
      name: Reason
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: An issuer of JSON Web Tokens. Intentions refer to it by this
          object's name.
        properties:
          spec:
            description: An issuer of JSON Web Tokens. Intentions refer to it by this
              object's name.
            properties:
              audiences:
                description: Accepted values of the `aud` claim. If empty, the claim
                  is not checked.
                items:
                  maxLength: 4096
                  type: string
                maxItems: 64
                type: array
              cacheConfig:
                description: Cache of verified tokens.
                properties:
                  size:
                    description: Maximum number of cached tokens.
                    minimum: 0
                    type: integer
                type: object
              clockSkewSeconds:
                description: Tolerance for the `exp` and `nbf` claims, in seconds.
                  Defaults to 30.
                minimum: 0
                type: integer
              forwarding:
                description: Header that passes the claims of a verified token to
                  the application.
                properties:
                  headerName:
                    description: Header name. The value is the token's payload, encoded
                      in base64url.
                    maxLength: 4096
                    type: string
                  padForwardPayloadHeader:
                    description: Whether the value has base64 padding.
                    type: boolean
                required:
                - headerName
                type: object
              issuer:
                description: Required value of the `iss` claim.
                maxLength: 4096
                type: string
              jsonWebKeySet:
                description: Source of the keys that verify tokens.
                properties:
                  local:
                    description: A key set given inline or as a file.
                    properties:
                      filename:
                        description: Path of the key set in the sidecar's file system.
                        maxLength: 4096
                        type: string
                      jwks:
                        description: The key set, encoded in base64.
                        maxLength: 262144
                        type: string
                    type: object
                  remote:
                    description: A key set that sidecars download.
                    properties:
                      cacheDuration:
                        description: Time after which the key set is downloaded again.
                        maxLength: 32
                        pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                        type: string
                      fetchAsynchronously:
                        description: Whether to download the key set before a request
                          needs it.
                        type: boolean
                      jwksCluster:
                        description: Connection settings for the key set server.
                        properties:
                          connectTimeout:
                            description: Timeout for connecting to the server.
                            maxLength: 32
                            pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                            type: string
                          discoveryType:
                            description: Envoy's method of resolving the server's
                              name. Sidecars do not apply it.
                            enum:
                            - ""
                            - STRICT_DNS
                            - STATIC
                            - LOGICAL_DNS
                            - EDS
                            - ORIGINAL_DST
                            type: string
                          tlsCertificates:
                            description: The CA that verifies the server.
                            properties:
                              caCertificateProviderInstance:
                                description: 'A certificate provider plugin of Envoy.
                                  Not supported: use `trustedCA`.'
                                properties:
                                  certificateName:
                                    description: Name of the certificate.
                                    maxLength: 4096
                                    type: string
                                  instanceName:
                                    description: Name of the plugin instance.
                                    maxLength: 4096
                                    type: string
                                type: object
                              trustedCA:
                                description: Source of the CA certificate.
                                properties:
                                  environmentVariable:
                                    description: Name of the sidecar's environment
                                      variable that holds the PEM text.
                                    maxLength: 4096
                                    type: string
                                  filename:
                                    description: Path of a PEM file in the sidecar's
                                      file system.
                                    maxLength: 4096
                                    type: string
                                  inlineBytes:
                                    description: The PEM text, encoded in base64.
                                    maxLength: 262144
                                    type: string
                                  inlineString:
                                    description: The PEM text.
                                    maxLength: 262144
                                    type: string
                                type: object
                            type: object
                        type: object
                      requestTimeoutMs:
                        description: Timeout of a download, in milliseconds.
                        minimum: 0
                        type: integer
                      retryPolicy:
                        description: Retries of a failed download.
                        properties:
                          numRetries:
                            description: Maximum number of retries.
                            minimum: 0
                            type: integer
                          retryPolicyBackOff:
                            description: Exponential backoff between retries.
                            properties:
                              baseInterval:
                                description: Delay before the first retry.
                                maxLength: 32
                                pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                                type: string
                              maxInterval:
                                description: Maximum delay between retries.
                                maxLength: 32
                                pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                                type: string
                            type: object
                        type: object
                      uri:
                        description: The `http://` or `https://` URL of the key set.
                        maxLength: 4096
                        type: string
                      useSNI:
                        description: Has no effect, because sidecars always send the
                          server's host name in the TLS handshake.
                        type: boolean
                    required:
                    - uri
                    type: object
                type: object
                x-kubernetes-validations:
                - message: exactly one of local and remote must be set
                  rule: has(self.local) != has(self.remote)
              locations:
                description: 'Parts of a request that can carry the token. Defaults
                  to the header `Authorization: Bearer` and the query parameter `access_token`.'
                items:
                  description: A part of a request that can carry the token.
                  properties:
                    cookie:
                      description: A cookie that carries the token.
                      properties:
                        name:
                          description: Name of the query parameter or cookie.
                          maxLength: 4096
                          type: string
                      required:
                      - name
                      type: object
                    header:
                      description: A header that carries the token.
                      properties:
                        forward:
                          description: Whether the application receives the header.
                          type: boolean
                        name:
                          description: Header name.
                          maxLength: 4096
                          type: string
                        valuePrefix:
                          description: Text before the token, such as `Bearer `.
                          maxLength: 4096
                          type: string
                      required:
                      - name
                      type: object
                    queryParam:
                      description: A query parameter that carries the token.
                      properties:
                        name:
                          description: Name of the query parameter or cookie.
                          maxLength: 4096
                          type: string
                      required:
                      - name
                      type: object
                  type: object
                  x-kubernetes-validations:
                  - message: exactly one of header, queryParam and cookie must be
                      set
                    rule: '(has(self.header) ? 1 : 0) + (has(self.queryParam) ? 1
                      : 0) + (has(self.cookie) ? 1 : 0) == 1'
                maxItems: 64
                type: array
            required:
            - jsonWebKeySet
            type: object
          status:
            description: Sync status of the object.
            properties:
              conditions:
                description: '`Synced` reports whether the servers store the object.
                  `Effective` reports whether it is enforced.'
                items:
                  description: A standard Kubernetes status condition.
                  properties:
                    lastTransitionTime:
                      description: Time of the last change of `status` or of the last
                        sync, in RFC 3339 format.
                      maxLength: 4096
                      type: string
                    message:
                      description: Human-readable explanation.
                      maxLength: 4096
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      type: integer
                    reason:
                      description: Machine-readable reason, in CamelCase.
                      maxLength: 4096
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`.'
                      maxLength: 4096
                      type: string
                    type:
                      description: '`Synced`, `Effective` or `Ready`.'
                      maxLength: 4096
                      type: string
                  type: object
                maxItems: 64
                type: array
              lastSyncedTime:
                description: Time of the last successful sync, in RFC 3339 format.
                maxLength: 4096
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: lictor/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/component: crd
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: lictor
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: lictor-0.5.0
  name: meshes.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: Mesh
    listKind: MeshList
    plural: meshes
    singular: mesh
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Whether the servers store the object
      jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - description: Time of the last successful sync
      jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Whether the object is enforced
      jsonPath: .status.conditions[?(@.type=="Effective")].status
      name: Effective
      type: string
    - description: Why the object is not effective
      jsonPath: .status.conditions[?(@.status=="False")].reason
      name: Reason
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Mesh-wide settings. The only object of this kind must be named
          `mesh`.
        properties:
          spec:
            description: Mesh-wide settings. The only object of this kind must be
              named `mesh`.
            properties:
              allowEnablingPermissiveMutualTLS:
                description: Whether services may set `mutualTLSMode` to `permissive`.
                type: boolean
              http:
                description: HTTP settings for proxies.
                properties:
                  incoming:
                    description: Settings for inbound HTTP requests.
                    properties:
                      requestNormalization:
                        description: Normalization of request paths and headers before
                          they are matched.
                        properties:
                          headersWithUnderscoresAction:
                            description: Action for a header name that contains underscores.
                            enum:
                            - ""
                            - ALLOW
                            - REJECT_REQUEST
                            - DROP_HEADER
                            type: string
                          insecureDisablePathNormalization:
                            description: Whether to disable path normalization.
                            type: boolean
                          mergeSlashes:
                            description: Whether to merge consecutive slashes in the
                              path.
                            type: boolean
                          pathWithEscapedSlashesAction:
                            description: Action for a path that contains escaped slashes.
                            enum:
                            - ""
                            - IMPLEMENTATION_SPECIFIC_DEFAULT
                            - KEEP_UNCHANGED
                            - REJECT_REQUEST
                            - UNESCAPE_AND_REDIRECT
                            - UNESCAPE_AND_FORWARD
                            type: string
                        type: object
                    type: object
                  sanitizeXForwardedClientCert:
                    description: Whether to remove the `X-Forwarded-Client-Cert` header
                      from requests.
                    type: boolean
                type: object
              peering:
                description: Cluster peering settings.
                properties:
                  peerThroughMeshGateways:
                    description: Whether peering traffic goes through mesh gateways.
                    type: boolean
                type: object
              tls:
                description: TLS settings for proxies.
                properties:
                  incoming:
                    description: TLS settings for inbound connections.
                    properties:
                      cipherSuites:
                        description: Allowed cipher suites.
                        items:
                          maxLength: 4096
                          type: string
                        maxItems: 64
                        type: array
                      tlsMaxVersion:
                        description: Maximum TLS version.
                        enum:
                        - ""
                        - TLS_AUTO
                        - TLSv1_0
                        - TLSv1_1
                        - TLSv1_2
                        - TLSv1_3
                        type: string
                      tlsMinVersion:
                        description: Minimum TLS version.
                        enum:
                        - ""
                        - TLS_AUTO
                        - TLSv1_0
                        - TLSv1_1
                        - TLSv1_2
                        - TLSv1_3
                        type: string
                    type: object
                  outgoing:
                    description: TLS settings for outbound connections.
                    properties:
                      cipherSuites:
                        description: Allowed cipher suites.
                        items:
                          maxLength: 4096
                          type: string
                        maxItems: 64
                        type: array
                      tlsMaxVersion:
                        description: Maximum TLS version.
                        enum:
                        - ""
                        - TLS_AUTO
                        - TLSv1_0
                        - TLSv1_1
                        - TLSv1_2
                        - TLSv1_3
                        type: string
                      tlsMinVersion:
                        description: Minimum TLS version.
                        enum:
                        - ""
                        - TLS_AUTO
                        - TLSv1_0
                        - TLSv1_1
                        - TLSv1_2
                        - TLSv1_3
                        type: string
                    type: object
                type: object
              transparentProxy:
                description: Mesh-wide transparent proxy settings.
                properties:
                  meshDestinationsOnly:
                    description: Whether transparent proxies block traffic to destinations
                      outside the mesh.
                    type: boolean
                type: object
              validateClusters:
                description: Whether Envoy rejects routes that refer to unknown clusters.
                type: boolean
            type: object
          status:
            description: Sync status of the object.
            properties:
              conditions:
                description: '`Synced` reports whether the servers store the object.
                  `Effective` reports whether it is enforced.'
                items:
                  description: A standard Kubernetes status condition.
                  properties:
                    lastTransitionTime:
                      description: Time of the last change of `status` or of the last
                        sync, in RFC 3339 format.
                      maxLength: 4096
                      type: string
                    message:
                      description: Human-readable explanation.
                      maxLength: 4096
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      type: integer
                    reason:
                      description: Machine-readable reason, in CamelCase.
                      maxLength: 4096
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`.'
                      maxLength: 4096
                      type: string
                    type:
                      description: '`Synced`, `Effective` or `Ready`.'
                      maxLength: 4096
                      type: string
                  type: object
                maxItems: 64
                type: array
              lastSyncedTime:
                description: Time of the last successful sync, in RFC 3339 format.
                maxLength: 4096
                type: string
            type: object
        type: object
        x-kubernetes-validations:
        - message: there is one Mesh for the whole mesh, called mesh
          rule: self.metadata.name == 'mesh'
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: lictor/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/component: crd
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: lictor
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: lictor-0.5.0
  name: proxydefaults.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: ProxyDefaults
    listKind: ProxyDefaultsList
    plural: proxydefaults
    shortNames:
    - proxy-defaults
    singular: proxydefaults
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Whether the servers store the object
      jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - description: Time of the last successful sync
      jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Whether the object is enforced
      jsonPath: .status.conditions[?(@.type=="Effective")].status
      name: Effective
      type: string
    - description: Why the object is not effective
      jsonPath: .status.conditions[?(@.status=="False")].reason
      name: Reason
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Default settings for all proxies. ServiceDefaults override them.
          The only object of this kind must be named `global`.
        properties:
          spec:
            description: Default settings for all proxies. ServiceDefaults override
              them. The only object of this kind must be named `global`.
            properties:
              accessLogs:
                description: Access log settings.
                properties:
                  disableListenerLogs:
                    description: Whether to omit connections that did not match a
                      service.
                    type: boolean
                  enabled:
                    description: Whether sidecars log every HTTP request.
                    type: boolean
                  jsonFormat:
                    description: Template for log lines in JSON format.
                    maxLength: 4096
                    type: string
                  path:
                    description: Path of the log file, if `type` is `file`.
                    maxLength: 4096
                    type: string
                  textFormat:
                    description: Template for log lines in text format.
                    maxLength: 4096
                    type: string
                  type:
                    description: 'Log destination: `stdout`, `stderr` or `file`.'
                    enum:
                    - ""
                    - file
                    - stderr
                    - stdout
                    type: string
                type: object
              config:
                description: Free-form proxy settings. The `protocol` key sets the
                  default protocol of services.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              envoyExtensions:
                description: Envoy extensions to apply.
                items:
                  description: An Envoy extension.
                  properties:
                    arguments:
                      description: Extension-specific settings.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    name:
                      description: Name of the extension.
                      maxLength: 4096
                      type: string
                    required:
                      description: Whether the proxy must fail if the extension cannot
                        be applied.
                      type: boolean
                  type: object
                maxItems: 64
                type: array
              expose:
                description: HTTP paths to expose without mTLS.
                properties:
                  checks:
                    description: Whether to expose the paths of the service's HTTP
                      and gRPC checks.
                    type: boolean
                  paths:
                    description: Additional paths to expose.
                    items:
                      description: An HTTP path to expose without mTLS.
                      properties:
                        listenerPort:
                          description: Port on which the proxy serves the path.
                          maximum: 65535
                          minimum: 0
                          type: integer
                        localPathPort:
                          description: The application's port.
                          maximum: 65535
                          minimum: 0
                          type: integer
                        path:
                          description: The path, starting with a slash.
                          maxLength: 4096
                          pattern: ^(/.*)?$
                          type: string
                        protocol:
                          description: 'Protocol of the listener: `http` or `http2`.'
                          enum:
                          - ""
                          - http
                          - http2
                          type: string
                      type: object
                    maxItems: 64
                    type: array
                type: object
              failoverPolicy:
                description: Consul Enterprise only. The servers reject this field.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              meshGateway:
                description: Use of mesh gateways for connections to other datacenters.
                properties:
                  mode:
                    description: 'Gateway mode: `none`, `local` or `remote`.'
                    enum:
                    - ""
                    - none
                    - local
                    - remote
                    type: string
                type: object
              mode:
                description: Proxy mode. In `transparent` mode, connections are redirected
                  to the proxy.
                enum:
                - ""
                - transparent
                - direct
                type: string
              mutualTLSMode:
                description: mTLS mode. `permissive` also accepts connections without
                  mTLS.
                enum:
                - ""
                - strict
                - permissive
                type: string
              prioritizeByLocality:
                description: Preference for instances in the caller's own zone and
                  region.
                properties:
                  mode:
                    description: '`failover` uses more distant instances only if no
                      nearer one is healthy. `none` ignores zones and regions.'
                    enum:
                    - ""
                    - none
                    - failover
                    type: string
                type: object
              transparentProxy:
                description: Transparent proxy settings.
                properties:
                  dialedDirectly:
                    description: Whether clients may connect to an instance's own
                      IP address. Pods do not need this.
                    type: boolean
                  outboundListenerPort:
                    description: Port to which outbound connections are redirected.
                    maximum: 65535
                    minimum: 0
                    type: integer
                type: object
            type: object
          status:
            description: Sync status of the object.
            properties:
              conditions:
                description: '`Synced` reports whether the servers store the object.
                  `Effective` reports whether it is enforced.'
                items:
                  description: A standard Kubernetes status condition.
                  properties:
                    lastTransitionTime:
                      description: Time of the last change of `status` or of the last
                        sync, in RFC 3339 format.
                      maxLength: 4096
                      type: string
                    message:
                      description: Human-readable explanation.
                      maxLength: 4096
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      type: integer
                    reason:
                      description: Machine-readable reason, in CamelCase.
                      maxLength: 4096
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`.'
                      maxLength: 4096
                      type: string
                    type:
                      description: '`Synced`, `Effective` or `Ready`.'
                      maxLength: 4096
                      type: string
                  type: object
                maxItems: 64
                type: array
              lastSyncedTime:
                description: Time of the last successful sync, in RFC 3339 format.
                maxLength: 4096
                type: string
            type: object
        type: object
        x-kubernetes-validations:
        - message: there is one ProxyDefaults for the whole mesh, called global
          rule: self.metadata.name == 'global'
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: lictor/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/component: crd
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: lictor
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: lictor-0.5.0
  name: registrations.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: Registration
    listKind: RegistrationList
    plural: registrations
    singular: registration
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - description: Whether the servers store the object
      jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - description: Time of the last successful sync
      jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Whether the object is enforced
      jsonPath: .status.conditions[?(@.type=="Effective")].status
      name: Effective
      type: string
    - description: Why the object is not effective
      jsonPath: .status.conditions[?(@.status=="False")].reason
      name: Reason
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Registers a service that runs outside the cluster in the catalog.
        properties:
          spec:
            description: Registers a service that runs outside the cluster in the
              catalog.
            properties:
              address:
                description: IP address or host name of the node.
                maxLength: 253
                minLength: 1
                type: string
              check:
                description: Health check of the instance. An external tool, such
                  as Consul ESM, runs the check and updates its status in the catalog.
                properties:
                  checkId:
                    description: Check ID, unique on the node. Defaults to the check
                      name.
                    maxLength: 4096
                    type: string
                  definition:
                    description: Parameters for the external tool that runs the check.
                    properties:
                      body:
                        description: Request body of an HTTP check.
                        maxLength: 4096
                        type: string
                      deregisterCriticalServiceAfterDuration:
                        description: Time in the critical state after which the instance
                          is deregistered.
                        maxLength: 32
                        pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                        type: string
                      grpc:
                        description: Address of a gRPC health check.
                        maxLength: 4096
                        type: string
                      grpcUseTLS:
                        description: Whether the gRPC check uses TLS.
                        type: boolean
                      header:
                        additionalProperties:
                          items:
                            maxLength: 4096
                            type: string
                          maxItems: 64
                          type: array
                        description: Request headers of an HTTP check.
                        maxProperties: 64
                        type: object
                      http:
                        description: URL of an HTTP check.
                        maxLength: 4096
                        type: string
                      intervalDuration:
                        description: Interval between runs, for example `10s`.
                        maxLength: 32
                        pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                        type: string
                      method:
                        description: Request method of an HTTP check.
                        maxLength: 4096
                        type: string
                      osService:
                        description: Name of an operating system service to check.
                        maxLength: 4096
                        type: string
                      tcp:
                        description: Address (`host:port`) of a TCP check.
                        maxLength: 4096
                        type: string
                      tcpUseTLS:
                        description: Whether the TCP check uses TLS.
                        type: boolean
                      timeoutDuration:
                        description: Timeout of one run.
                        maxLength: 32
                        pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                        type: string
                      tlsServerName:
                        description: Name expected in the server's TLS certificate.
                        maxLength: 4096
                        type: string
                      tlsSkipVerify:
                        description: Whether to skip verification of the server's
                          TLS certificate.
                        type: boolean
                      udp:
                        description: Address (`host:port`) of a UDP check.
                        maxLength: 4096
                        type: string
                    type: object
                  exposedPort:
                    description: Port on which the check's path is exposed without
                      mTLS.
                    maximum: 65535
                    minimum: 0
                    type: integer
                  name:
                    description: Display name of the check.
                    maxLength: 4096
                    type: string
                  namespace:
                    description: Consul namespace. Only `default` is supported.
                    maxLength: 253
                    type: string
                    x-kubernetes-validations:
                    - message: 'is not supported: resources cannot name sameness groups
                        or partitions, and a Registration has no namespace'
                      rule: self in ['', 'default']
                  node:
                    description: Ignored. The check always belongs to this Registration's
                      node.
                    maxLength: 4096
                    type: string
                  notes:
                    description: Free-form notes.
                    maxLength: 4096
                    type: string
                  output:
                    description: Output of the last run.
                    maxLength: 4096
                    type: string
                  partition:
                    description: Consul admin partition. Only `default` is supported.
                    maxLength: 253
                    type: string
                    x-kubernetes-validations:
                    - message: 'is not supported: resources cannot name sameness groups
                        or partitions, and a Registration has no namespace'
                      rule: self in ['', 'default']
                  serviceId:
                    description: Ignored. The check always belongs to this Registration's
                      instance.
                    maxLength: 4096
                    type: string
                  serviceName:
                    description: Ignored. The check always belongs to this Registration's
                      instance.
                    maxLength: 4096
                    type: string
                  status:
                    description: 'Initial status: `passing`, `warning` or `critical`.'
                    enum:
                    - passing
                    - warning
                    - critical
                    type: string
                  type:
                    description: Check type, for example `http` or `tcp`.
                    maxLength: 4096
                    type: string
                required:
                - name
                - status
                type: object
              datacenter:
                description: Datacenter of the node. Must be the servers' own datacenter.
                maxLength: 4096
                type: string
              id:
                description: UUID of the node.
                maxLength: 4096
                type: string
              locality:
                description: Region and zone of the node.
                properties:
                  region:
                    description: Region name.
                    maxLength: 4096
                    type: string
                  zone:
                    description: Zone name within the region.
                    maxLength: 4096
                    type: string
                type: object
              node:
                description: Name of the node. Use a name that only Registration objects
                  use.
                maxLength: 253
                minLength: 1
                type: string
              nodeMeta:
                additionalProperties:
                  maxLength: 4096
                  type: string
                description: Key/value metadata of the node.
                maxProperties: 64
                type: object
              partition:
                description: Consul admin partition. Only `default` is supported.
                maxLength: 253
                type: string
                x-kubernetes-validations:
                - message: 'is not supported: resources cannot name sameness groups
                    or partitions, and a Registration has no namespace'
                  rule: self in ['', 'default']
              service:
                description: The service instance to register.
                properties:
                  address:
                    description: Address of the instance. Defaults to the node's address.
                    maxLength: 4096
                    type: string
                  enableTagOverride:
                    description: Whether other clients may change the instance's tags
                      in the catalog.
                    type: boolean
                  id:
                    description: Instance ID, unique on the node. Defaults to the
                      service name.
                    maxLength: 4096
                    type: string
                  locality:
                    description: Region and zone of the instance.
                    properties:
                      region:
                        description: Region name.
                        maxLength: 4096
                        type: string
                      zone:
                        description: Zone name within the region.
                        maxLength: 4096
                        type: string
                    type: object
                  meta:
                    additionalProperties:
                      maxLength: 4096
                      type: string
                    description: Key/value metadata of the instance.
                    maxProperties: 64
                    type: object
                  name:
                    description: Service name.
                    maxLength: 253
                    minLength: 1
                    type: string
                  namespace:
                    description: Consul namespace. Only `default` is supported.
                    maxLength: 253
                    type: string
                    x-kubernetes-validations:
                    - message: 'is not supported: resources cannot name sameness groups
                        or partitions, and a Registration has no namespace'
                      rule: self in ['', 'default']
                  partition:
                    description: Consul admin partition. Only `default` is supported.
                    maxLength: 253
                    type: string
                    x-kubernetes-validations:
                    - message: 'is not supported: resources cannot name sameness groups
                        or partitions, and a Registration has no namespace'
                      rule: self in ['', 'default']
                  port:
                    description: Port of the instance.
                    maximum: 65535
                    minimum: 0
                    type: integer
                  socketPath:
                    description: Path of a Unix socket to use instead of the address
                      and port.
                    maxLength: 4096
                    type: string
                  taggedAddresses:
                    additionalProperties:
                      description: An address and port.
                      properties:
                        address:
                          description: An IP address or a host name.
                          maxLength: 4096
                          type: string
                        port:
                          description: Port number.
                          maximum: 65535
                          minimum: 0
                          type: integer
                      required:
                      - address
                      - port
                      type: object
                    description: Additional addresses of the instance, by tag.
                    maxProperties: 64
                    type: object
                  tags:
                    description: Tags of the instance.
                    items:
                      maxLength: 4096
                      type: string
                    maxItems: 64
                    type: array
                  weights:
                    description: Load balancing weights of the instance.
                    properties:
                      passing:
                        description: Weight while all checks pass.
                        maximum: 65535
                        minimum: 0
                        type: integer
                      warning:
                        description: Weight while a check has the status `warning`.
                        maximum: 65535
                        minimum: 0
                        type: integer
                    required:
                    - passing
                    - warning
                    type: object
                required:
                - name
                - port
                type: object
              skipNodeUpdate:
                description: Ignored. The most recently applied Registration defines
                  the node.
                type: boolean
              taggedAddresses:
                additionalProperties:
                  maxLength: 4096
                  type: string
                description: Additional addresses of the node, by tag.
                maxProperties: 64
                type: object
            required:
            - node
            - address
            - service
            type: object
          status:
            description: Sync status of the object.
            properties:
              conditions:
                description: '`Synced` reports whether the servers store the object.
                  `Effective` reports whether it is enforced.'
                items:
                  description: A standard Kubernetes status condition.
                  properties:
                    lastTransitionTime:
                      description: Time of the last change of `status` or of the last
                        sync, in RFC 3339 format.
                      maxLength: 4096
                      type: string
                    message:
                      description: Human-readable explanation.
                      maxLength: 4096
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      type: integer
                    reason:
                      description: Machine-readable reason, in CamelCase.
                      maxLength: 4096
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`.'
                      maxLength: 4096
                      type: string
                    type:
                      description: '`Synced`, `Effective` or `Ready`.'
                      maxLength: 4096
                      type: string
                  type: object
                maxItems: 64
                type: array
              lastSyncedTime:
                description: Time of the last successful sync, in RFC 3339 format.
                maxLength: 4096
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: lictor/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/component: crd
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: lictor
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: lictor-0.5.0
  name: servicedefaults.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: ServiceDefaults
    listKind: ServiceDefaultsList
    plural: servicedefaults
    shortNames:
    - service-defaults
    singular: servicedefaults
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Whether the servers store the object
      jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - description: Time of the last successful sync
      jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Whether the object is enforced
      jsonPath: .status.conditions[?(@.type=="Effective")].status
      name: Effective
      type: string
    - description: Why the object is not effective
      jsonPath: .status.conditions[?(@.status=="False")].reason
      name: Reason
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Protocol and proxy settings for the service that has this object's
          name.
        properties:
          spec:
            description: Protocol and proxy settings for the service that has this
              object's name.
            properties:
              balanceInboundConnections:
                description: Strategy for distributing inbound connections across
                  proxy threads.
                enum:
                - ""
                - exact_balance
                type: string
              destination:
                description: Addresses and port of a service outside the mesh, which
                  a TerminatingGateway can link. Only objects in the administrators'
                  namespaces may set it.
                properties:
                  addresses:
                    description: IP addresses and host names.
                    items:
                      maxLength: 4096
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                  port:
                    description: Port used for all addresses.
                    maximum: 65535
                    minimum: 1
                    type: integer
                required:
                - addresses
                - port
                type: object
              envoyExtensions:
                description: Envoy extensions to apply.
                items:
                  description: An Envoy extension.
                  properties:
                    arguments:
                      description: Extension-specific settings.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    name:
                      description: Name of the extension.
                      maxLength: 4096
                      type: string
                    required:
                      description: Whether the proxy must fail if the extension cannot
                        be applied.
                      type: boolean
                  type: object
                maxItems: 64
                type: array
              expose:
                description: HTTP paths to expose without mTLS.
                properties:
                  checks:
                    description: Whether to expose the paths of the service's HTTP
                      and gRPC checks.
                    type: boolean
                  paths:
                    description: Additional paths to expose.
                    items:
                      description: An HTTP path to expose without mTLS.
                      properties:
                        listenerPort:
                          description: Port on which the proxy serves the path.
                          maximum: 65535
                          minimum: 0
                          type: integer
                        localPathPort:
                          description: The application's port.
                          maximum: 65535
                          minimum: 0
                          type: integer
                        path:
                          description: The path, starting with a slash.
                          maxLength: 4096
                          pattern: ^(/.*)?$
                          type: string
                        protocol:
                          description: 'Protocol of the listener: `http` or `http2`.'
                          enum:
                          - ""
                          - http
                          - http2
                          type: string
                      type: object
                    maxItems: 64
                    type: array
                type: object
              externalSNI:
                description: TLS server name (SNI) to use for a service outside the
                  mesh.
                maxLength: 4096
                type: string
              localConnectTimeoutMs:
                description: Timeout for connecting to the local application, in milliseconds.
                minimum: 0
                type: integer
              localRequestTimeoutMs:
                description: Timeout for requests to the local application, in milliseconds.
                minimum: 0
                type: integer
              maxInboundConnections:
                description: Maximum number of concurrent inbound connections per
                  instance. 0 means no limit.
                minimum: 0
                type: integer
              maxRequestHeadersKB:
                description: Maximum size of a request's headers, in KiB. The default
                  is 60.
                minimum: 0
                type: integer
              meshGateway:
                description: Use of mesh gateways for connections to other datacenters.
                properties:
                  mode:
                    description: 'Gateway mode: `none`, `local` or `remote`.'
                    enum:
                    - ""
                    - none
                    - local
                    - remote
                    type: string
                type: object
              mode:
                description: Proxy mode. In `transparent` mode, connections are redirected
                  to the proxy.
                enum:
                - ""
                - transparent
                - direct
                type: string
              mutualTLSMode:
                description: mTLS mode. `permissive` also accepts connections without
                  mTLS.
                enum:
                - ""
                - strict
                - permissive
                type: string
              protocol:
                description: 'Protocol of the service: `tcp` (the default), `http`,
                  `http2` or `grpc`. Routers, splitters and intention permissions
                  require a protocol other than `tcp`.'
                enum:
                - ""
                - tcp
                - http
                - http2
                - grpc
                type: string
              rateLimits:
                description: Limits on the rate of inbound requests. They require
                  a protocol other than `tcp`.
                properties:
                  instanceLevel:
                    description: Limits that apply to each instance separately.
                    properties:
                      requestsMaxBurst:
                        description: Maximum number of requests in a burst. The default
                          is `requestsPerSecond`.
                        minimum: 0
                        type: integer
                      requestsPerSecond:
                        description: Average number of requests per second, for requests
                          that match no route. 0 means no limit.
                        minimum: 0
                        type: integer
                      routes:
                        description: Limits for individual paths. The first match
                          applies.
                        items:
                          description: The rate limit for some paths. Set exactly
                            one of `pathExact`, `pathPrefix` and `pathRegex`.
                          properties:
                            pathExact:
                              description: Exact path to match.
                              maxLength: 4096
                              type: string
                            pathPrefix:
                              description: Path prefix to match.
                              maxLength: 4096
                              type: string
                            pathRegex:
                              description: Regular expression that must match the
                                whole path.
                              maxLength: 4096
                              type: string
                            requestsMaxBurst:
                              description: Maximum number of requests in a burst.
                                The default is `requestsPerSecond`.
                              minimum: 0
                              type: integer
                            requestsPerSecond:
                              description: Average number of requests per second.
                                Must be at least 1.
                              minimum: 0
                              type: integer
                          type: object
                        maxItems: 64
                        type: array
                    type: object
                type: object
              transparentProxy:
                description: Transparent proxy settings.
                properties:
                  dialedDirectly:
                    description: Whether clients may connect to an instance's own
                      IP address. Pods do not need this.
                    type: boolean
                  outboundListenerPort:
                    description: Port to which outbound connections are redirected.
                    maximum: 65535
                    minimum: 0
                    type: integer
                type: object
              upstreamConfig:
                description: Settings for connections from this service to its upstreams.
                properties:
                  defaults:
                    description: Defaults for all upstreams.
                    properties:
                      connectTimeoutMs:
                        description: Connection timeout in milliseconds.
                        minimum: 0
                        type: integer
                      envoyClusterJSON:
                        description: Complete Envoy cluster configuration, as JSON.
                        maxLength: 65536
                        type: string
                      envoyListenerJSON:
                        description: Complete Envoy listener configuration, as JSON.
                        maxLength: 65536
                        type: string
                      limits:
                        description: Connection and request limits.
                        properties:
                          maxConcurrentRequests:
                            description: Maximum number of concurrent requests.
                            minimum: 0
                            type: integer
                          maxConnections:
                            description: Maximum number of connections.
                            minimum: 0
                            type: integer
                          maxPendingRequests:
                            description: Maximum number of requests waiting for a
                              connection.
                            minimum: 0
                            type: integer
                        type: object
                      meshGateway:
                        description: Use of mesh gateways for connections to other
                          datacenters.
                        properties:
                          mode:
                            description: 'Gateway mode: `none`, `local` or `remote`.'
                            enum:
                            - ""
                            - none
                            - local
                            - remote
                            type: string
                        type: object
                      name:
                        description: Name of the upstream service.
                        maxLength: 4096
                        type: string
                      namespace:
                        description: Kubernetes namespace of the service, or `default`
                          for an unqualified name. With qualified names, it defaults
                          to the namespace of this object.
                        maxLength: 63
                        pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                        type: string
                      partition:
                        description: Consul admin partition. Only `default` is supported.
                        maxLength: 253
                        type: string
                        x-kubernetes-validations:
                        - message: 'is not supported: resources cannot name sameness
                            groups or partitions, and a Registration has no namespace'
                          rule: self in ['', 'default']
                      passiveHealthCheck:
                        description: Settings for temporarily ejecting failing instances.
                        properties:
                          baseEjectionTime:
                            description: Duration of an instance's first ejection.
                            maxLength: 32
                            pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                            type: string
                          enforcingConsecutive5xx:
                            description: Percentage chance that an instance is ejected
                              after consecutive 5xx responses.
                            maximum: 100
                            minimum: 0
                            type: integer
                          interval:
                            description: Interval between ejection checks.
                            maxLength: 32
                            pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                            type: string
                          maxEjectionPercent:
                            description: Maximum percentage of instances ejected at
                              once.
                            maximum: 100
                            minimum: 0
                            type: integer
                          maxFailures:
                            description: Number of consecutive failures that causes
                              an ejection.
                            minimum: 0
                            type: integer
                        type: object
                      peer:
                        description: Cluster peer that has the service. `namespace`
                          then refers to the peer's namespace, and has no default.
                        maxLength: 63
                        pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                        type: string
                      protocol:
                        description: Protocol of the upstream.
                        maxLength: 4096
                        type: string
                    type: object
                  overrides:
                    description: Overrides for individual upstreams.
                    items:
                      description: Settings for connections to an upstream.
                      properties:
                        connectTimeoutMs:
                          description: Connection timeout in milliseconds.
                          minimum: 0
                          type: integer
                        envoyClusterJSON:
                          description: Complete Envoy cluster configuration, as JSON.
                          maxLength: 65536
                          type: string
                        envoyListenerJSON:
                          description: Complete Envoy listener configuration, as JSON.
                          maxLength: 65536
                          type: string
                        limits:
                          description: Connection and request limits.
                          properties:
                            maxConcurrentRequests:
                              description: Maximum number of concurrent requests.
                              minimum: 0
                              type: integer
                            maxConnections:
                              description: Maximum number of connections.
                              minimum: 0
                              type: integer
                            maxPendingRequests:
                              description: Maximum number of requests waiting for
                                a connection.
                              minimum: 0
                              type: integer
                          type: object
                        meshGateway:
                          description: Use of mesh gateways for connections to other
                            datacenters.
                          properties:
                            mode:
                              description: 'Gateway mode: `none`, `local` or `remote`.'
                              enum:
                              - ""
                              - none
                              - local
                              - remote
                              type: string
                          type: object
                        name:
                          description: Name of the upstream service.
                          maxLength: 4096
                          type: string
                        namespace:
                          description: Kubernetes namespace of the service, or `default`
                            for an unqualified name. With qualified names, it defaults
                            to the namespace of this object.
                          maxLength: 63
                          pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                          type: string
                        partition:
                          description: Consul admin partition. Only `default` is supported.
                          maxLength: 253
                          type: string
                          x-kubernetes-validations:
                          - message: 'is not supported: resources cannot name sameness
                              groups or partitions, and a Registration has no namespace'
                            rule: self in ['', 'default']
                        passiveHealthCheck:
                          description: Settings for temporarily ejecting failing instances.
                          properties:
                            baseEjectionTime:
                              description: Duration of an instance's first ejection.
                              maxLength: 32
                              pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                              type: string
                            enforcingConsecutive5xx:
                              description: Percentage chance that an instance is ejected
                                after consecutive 5xx responses.
                              maximum: 100
                              minimum: 0
                              type: integer
                            interval:
                              description: Interval between ejection checks.
                              maxLength: 32
                              pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                              type: string
                            maxEjectionPercent:
                              description: Maximum percentage of instances ejected
                                at once.
                              maximum: 100
                              minimum: 0
                              type: integer
                            maxFailures:
                              description: Number of consecutive failures that causes
                                an ejection.
                              minimum: 0
                              type: integer
                          type: object
                        peer:
                          description: Cluster peer that has the service. `namespace`
                            then refers to the peer's namespace, and has no default.
                          maxLength: 63
                          pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                          type: string
                        protocol:
                          description: Protocol of the upstream.
                          maxLength: 4096
                          type: string
                      type: object
                    maxItems: 64
                    type: array
                type: object
                x-kubernetes-validations:
                - message: each of overrides needs the name of a service
                  rule: '!has(self.overrides) || self.overrides.all(one, has(one.name)
                    && one.name != '''')'
            type: object
            x-kubernetes-validations:
            - message: upstreamConfig and destination exclude each other
              rule: '!has(self.upstreamConfig) || !has(self.destination)'
          status:
            description: Sync status of the object.
            properties:
              conditions:
                description: '`Synced` reports whether the servers store the object.
                  `Effective` reports whether it is enforced.'
                items:
                  description: A standard Kubernetes status condition.
                  properties:
                    lastTransitionTime:
                      description: Time of the last change of `status` or of the last
                        sync, in RFC 3339 format.
                      maxLength: 4096
                      type: string
                    message:
                      description: Human-readable explanation.
                      maxLength: 4096
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      type: integer
                    reason:
                      description: Machine-readable reason, in CamelCase.
                      maxLength: 4096
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`.'
                      maxLength: 4096
                      type: string
                    type:
                      description: '`Synced`, `Effective` or `Ready`.'
                      maxLength: 4096
                      type: string
                  type: object
                maxItems: 64
                type: array
              lastSyncedTime:
                description: Time of the last successful sync, in RFC 3339 format.
                maxLength: 4096
                type: string
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: lictor/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/component: crd
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: lictor
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: lictor-0.5.0
  name: serviceintentions.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: ServiceIntentions
    listKind: ServiceIntentionsList
    plural: serviceintentions
    shortNames:
    - service-intentions
    singular: serviceintentions
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Whether the servers store the object
      jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - description: Time of the last successful sync
      jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Whether the object is enforced
      jsonPath: .status.conditions[?(@.type=="Effective")].status
      name: Effective
      type: string
    - description: Why the object is not effective
      jsonPath: .status.conditions[?(@.status=="False")].reason
      name: Reason
      type: string
    - description: The protected service
      jsonPath: .spec.destination.name
      name: Destination
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Defines which services may connect to a destination service.
        properties:
          spec:
            description: Defines which services may connect to a destination service.
            properties:
              destination:
                description: The service that these intentions protect.
                properties:
                  name:
                    description: Lowercase service name, or `*` for all services of
                      the namespace.
                    maxLength: 128
                    minLength: 1
                    pattern: ^(\*|[a-z0-9._-]+)$
                    type: string
                  namespace:
                    description: Kubernetes namespace of the service, `default` for
                      an unqualified name, or `*` for all namespaces. With qualified
                      names, it defaults to the namespace of this object.
                    maxLength: 63
                    pattern: ^(\*|[a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                    type: string
                  partition:
                    description: Consul admin partition. Only `default` is supported.
                    maxLength: 253
                    type: string
                    x-kubernetes-validations:
                    - message: 'is not supported: resources cannot name sameness groups
                        or partitions, and a Registration has no namespace'
                      rule: self in ['', 'default']
                required:
                - name
                type: object
              jwt:
                description: JWT that every allowed request from these sources must
                  carry. The destination's protocol must be `http`, `http2` or `grpc`.
                properties:
                  providers:
                    description: Accepted JWT providers.
                    items:
                      description: A JWT provider.
                      properties:
                        name:
                          description: Name of a JWTProvider resource or of a `jwt-provider`
                            config entry.
                          maxLength: 4096
                          type: string
                        verifyClaims:
                          description: Claims that the token must contain.
                          items:
                            description: A required claim.
                            properties:
                              path:
                                description: Path of the claim in the token.
                                items:
                                  maxLength: 4096
                                  type: string
                                maxItems: 64
                                type: array
                              value:
                                description: Expected value of the claim.
                                maxLength: 4096
                                type: string
                            type: object
                          maxItems: 64
                          type: array
                      required:
                      - name
                      type: object
                    maxItems: 64
                    type: array
                type: object
              sources:
                description: Source services to allow or deny.
                items:
                  description: An intention for one source service.
                  properties:
                    action:
                      description: Whether to `allow` or `deny` connections from this
                        source.
                      enum:
                      - allow
                      - deny
                      type: string
                    description:
                      description: Free-form description.
                      maxLength: 512
                      type: string
                    name:
                      description: Lowercase name of the source service, or `*` for
                        all services of the namespace.
                      maxLength: 128
                      minLength: 1
                      pattern: ^(\*|[a-z0-9._-]+)$
                      type: string
                    namespace:
                      description: Kubernetes namespace of the service, `default`
                        for an unqualified name, or `*` for all namespaces. With qualified
                        names, it defaults to the namespace of this object.
                      maxLength: 63
                      pattern: ^(\*|[a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                      type: string
                    partition:
                      description: Consul admin partition. Only `default` is supported.
                      maxLength: 253
                      type: string
                      x-kubernetes-validations:
                      - message: 'is not supported: resources cannot name sameness
                          groups or partitions, and a Registration has no namespace'
                        rule: self in ['', 'default']
                    peer:
                      description: Cluster peer that has the service. `namespace`
                        then refers to the peer's namespace, and has no default.
                      maxLength: 63
                      pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                      type: string
                    permissions:
                      description: Rules for HTTP requests. The first match applies.
                        If none matches, the default intention policy applies. The
                        destination's protocol must be `http`, `http2` or `grpc`.
                      items:
                        description: A rule for HTTP requests.
                        properties:
                          action:
                            description: Whether to `allow` or `deny` matching requests.
                            enum:
                            - allow
                            - deny
                            type: string
                          http:
                            description: Criteria that a request must match.
                            properties:
                              header:
                                description: Header criteria. All of them must match.
                                items:
                                  description: Criteria for one header.
                                  properties:
                                    contains:
                                      description: Substring that the value must contain.
                                      maxLength: 4096
                                      type: string
                                    exact:
                                      description: Exact value to match.
                                      maxLength: 4096
                                      type: string
                                    ignoreCase:
                                      description: Whether the match is case-insensitive.
                                      type: boolean
                                    invert:
                                      description: Whether to invert the match.
                                      type: boolean
                                    name:
                                      description: Header name.
                                      maxLength: 4096
                                      type: string
                                    prefix:
                                      description: Value prefix to match.
                                      maxLength: 4096
                                      type: string
                                    present:
                                      description: Matches if the header is present,
                                        with any value.
                                      type: boolean
                                    regex:
                                      description: Regular expression that must match
                                        the whole value.
                                      maxLength: 4096
                                      type: string
                                    suffix:
                                      description: Value suffix to match.
                                      maxLength: 4096
                                      type: string
                                  required:
                                  - name
                                  type: object
                                maxItems: 64
                                type: array
                              methods:
                                description: HTTP methods to match. If empty, all
                                  methods match.
                                items:
                                  maxLength: 4096
                                  type: string
                                maxItems: 64
                                type: array
                              pathExact:
                                description: Exact path to match.
                                maxLength: 4096
                                type: string
                              pathPrefix:
                                description: Path prefix to match.
                                maxLength: 4096
                                type: string
                              pathRegex:
                                description: Regular expression that must match the
                                  whole path.
                                maxLength: 4096
                                type: string
                            type: object
                            x-kubernetes-validations:
                            - message: at most one of pathExact, pathPrefix and pathRegex
                                may be set
                              rule: '(has(self.pathExact) ? 1 : 0) + (has(self.pathPrefix)
                                ? 1 : 0) + (has(self.pathRegex) ? 1 : 0) <= 1'
                          jwt:
                            description: JWT requirement for matching requests.
                            properties:
                              providers:
                                description: Accepted JWT providers.
                                items:
                                  description: A JWT provider.
                                  properties:
                                    name:
                                      description: Name of a JWTProvider resource
                                        or of a `jwt-provider` config entry.
                                      maxLength: 4096
                                      type: string
                                    verifyClaims:
                                      description: Claims that the token must contain.
                                      items:
                                        description: A required claim.
                                        properties:
                                          path:
                                            description: Path of the claim in the
                                              token.
                                            items:
                                              maxLength: 4096
                                              type: string
                                            maxItems: 64
                                            type: array
                                          value:
                                            description: Expected value of the claim.
                                            maxLength: 4096
                                            type: string
                                        type: object
                                      maxItems: 64
                                      type: array
                                  required:
                                  - name
                                  type: object
                                maxItems: 64
                                type: array
                            type: object
                        required:
                        - action
                        type: object
                      maxItems: 64
                      type: array
                    samenessGroup:
                      description: 'Sameness group. Not supported: must be empty.'
                      maxLength: 253
                      type: string
                      x-kubernetes-validations:
                      - message: 'is not supported: resources cannot name sameness
                          groups or partitions, and a Registration has no namespace'
                        rule: self == ''
                  required:
                  - name
                  type: object
                  x-kubernetes-validations:
                  - message: exactly one of action and permissions must be set
                    rule: has(self.action) != (has(self.permissions) && size(self.permissions)
                      > 0)
                  - message: the namespace * needs the name *
                    rule: '!has(self.__namespace__) || self.__namespace__ != ''*''
                      || self.name == ''*'''
                maxItems: 512
                minItems: 1
                type: array
                x-kubernetes-list-type: atomic
            required:
            - destination
            - sources
            type: object
          status:
            description: Sync status of the intentions.
            properties:
              conditions:
                description: '`Synced` reports whether the servers store the object.
                  `Effective` reports whether it is enforced.'
                items:
                  description: A standard Kubernetes status condition.
                  properties:
                    lastTransitionTime:
                      description: Time of the last change of `status` or of the last
                        sync, in RFC 3339 format.
                      maxLength: 4096
                      type: string
                    message:
                      description: Human-readable explanation.
                      maxLength: 4096
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      type: integer
                    reason:
                      description: Machine-readable reason, in CamelCase.
                      maxLength: 4096
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`.'
                      maxLength: 4096
                      type: string
                    type:
                      description: '`Synced`, `Effective` or `Ready`.'
                      maxLength: 4096
                      type: string
                  type: object
                maxItems: 64
                type: array
              emergencyDenies:
                description: Sources that `lictor intention create -deny` has denied,
                  whatever this object says.
                items:
                  maxLength: 4096
                  type: string
                maxItems: 100000
                type: array
              lastSyncedTime:
                description: Time of the last successful sync, in RFC 3339 format.
                maxLength: 4096
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: lictor/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/component: crd
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: lictor
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: lictor-0.5.0
  name: serviceresolvers.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: ServiceResolver
    listKind: ServiceResolverList
    plural: serviceresolvers
    shortNames:
    - service-resolver
    singular: serviceresolver
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Whether the servers store the object
      jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - description: Time of the last successful sync
      jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Whether the object is enforced
      jsonPath: .status.conditions[?(@.type=="Effective")].status
      name: Effective
      type: string
    - description: Why the object is not effective
      jsonPath: .status.conditions[?(@.status=="False")].reason
      name: Reason
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Defines which instances receive the traffic for the service that
          has this object's name.
        properties:
          spec:
            description: Defines which instances receive the traffic for the service
              that has this object's name.
            properties:
              connectTimeout:
                description: Timeout for opening a connection.
                maxLength: 32
                pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                type: string
              defaultSubset:
                description: Subset to use when a request names none.
                maxLength: 4096
                type: string
              failover:
                additionalProperties:
                  description: Failover targets to use when no instance is healthy.
                  properties:
                    datacenters:
                      description: Datacenters to try, in order.
                      items:
                        maxLength: 4096
                        type: string
                      maxItems: 64
                      type: array
                    namespace:
                      description: Kubernetes namespace of the service, or `default`
                        for an unqualified name. With qualified names, it defaults
                        to the namespace of this object.
                      maxLength: 63
                      pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                      type: string
                    policy:
                      description: Consul Enterprise only. The servers reject this
                        field.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    samenessGroup:
                      description: 'Sameness group. Not supported: must be empty.'
                      maxLength: 253
                      type: string
                      x-kubernetes-validations:
                      - message: 'is not supported: resources cannot name sameness
                          groups or partitions, and a Registration has no namespace'
                        rule: self == ''
                    service:
                      description: Name of the failover service.
                      maxLength: 4096
                      type: string
                    serviceSubset:
                      description: Subset of the failover service.
                      maxLength: 4096
                      type: string
                    targets:
                      description: Targets to try, in order.
                      items:
                        description: A failover target.
                        properties:
                          datacenter:
                            description: Datacenter of the target service.
                            maxLength: 4096
                            type: string
                          namespace:
                            description: Kubernetes namespace of the service, or `default`
                              for an unqualified name. With qualified names, it defaults
                              to the namespace of this object.
                            maxLength: 63
                            pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                            type: string
                          partition:
                            description: Consul admin partition. Only `default` is
                              supported.
                            maxLength: 253
                            type: string
                            x-kubernetes-validations:
                            - message: 'is not supported: resources cannot name sameness
                                groups or partitions, and a Registration has no namespace'
                              rule: self in ['', 'default']
                          peer:
                            description: Cluster peer that has the service. `namespace`
                              then refers to the peer's namespace, and has no default.
                            maxLength: 63
                            pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                            type: string
                          service:
                            description: Name of the target service.
                            maxLength: 4096
                            type: string
                          serviceSubset:
                            description: Subset of the target service.
                            maxLength: 4096
                            type: string
                        type: object
                      maxItems: 64
                      type: array
                  type: object
                description: Failover targets to use when no instance is healthy.
                  Keys are subset names, or `*` for all subsets.
                maxProperties: 64
                type: object
              loadBalancer:
                description: Load balancing settings.
                properties:
                  hashPolicies:
                    description: Hash inputs for the `ring_hash` and `maglev` policies.
                    items:
                      description: A hash input.
                      properties:
                        cookieConfig:
                          description: Settings of the cookie that is generated if
                            the request has none.
                          properties:
                            path:
                              description: Path attribute of the cookie.
                              maxLength: 4096
                              type: string
                            session:
                              description: Whether to generate a session cookie, which
                                has no expiry time.
                              type: boolean
                            ttl:
                              description: Lifetime of the cookie.
                              maxLength: 32
                              pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                              type: string
                          type: object
                        field:
                          description: 'Part of the request to hash: `header`, `cookie`
                            or `query_parameter`.'
                          enum:
                          - ""
                          - header
                          - cookie
                          - query_parameter
                          type: string
                        fieldValue:
                          description: Name of the header, cookie or query parameter.
                          maxLength: 4096
                          type: string
                        sourceIP:
                          description: Whether to hash the client's IP address instead
                            of a request field.
                          type: boolean
                        terminal:
                          description: Whether to skip the remaining hash policies
                            if this policy produces a hash.
                          type: boolean
                      type: object
                    maxItems: 64
                    type: array
                  leastRequestConfig:
                    description: Settings for the `least_request` policy.
                    properties:
                      choiceCount:
                        description: Number of random instances to compare.
                        minimum: 0
                        type: integer
                    type: object
                  policy:
                    description: Load balancing algorithm.
                    enum:
                    - ""
                    - random
                    - round_robin
                    - least_request
                    - ring_hash
                    - maglev
                    type: string
                  ringHashConfig:
                    description: Settings for the `ring_hash` policy.
                    properties:
                      maximumRingSize:
                        description: Maximum number of entries in the hash ring.
                        minimum: 0
                        type: integer
                      minimumRingSize:
                        description: Minimum number of entries in the hash ring.
                        minimum: 0
                        type: integer
                    type: object
                type: object
              prioritizeByLocality:
                description: Preference for instances in the caller's own zone and
                  region.
                properties:
                  mode:
                    description: '`failover` uses more distant instances only if no
                      nearer one is healthy. `none` ignores zones and regions.'
                    enum:
                    - ""
                    - none
                    - failover
                    type: string
                type: object
              redirect:
                description: Sends all traffic for this service to another service.
                properties:
                  datacenter:
                    description: Datacenter of the target service.
                    maxLength: 4096
                    type: string
                  namespace:
                    description: Kubernetes namespace of the service, or `default`
                      for an unqualified name. With qualified names, it defaults to
                      the namespace of this object.
                    maxLength: 63
                    pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                    type: string
                  partition:
                    description: Consul admin partition. Only `default` is supported.
                    maxLength: 253
                    type: string
                    x-kubernetes-validations:
                    - message: 'is not supported: resources cannot name sameness groups
                        or partitions, and a Registration has no namespace'
                      rule: self in ['', 'default']
                  peer:
                    description: Cluster peer that has the service. `namespace` then
                      refers to the peer's namespace, and has no default.
                    maxLength: 63
                    pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                    type: string
                  samenessGroup:
                    description: 'Sameness group. Not supported: must be empty.'
                    maxLength: 253
                    type: string
                    x-kubernetes-validations:
                    - message: 'is not supported: resources cannot name sameness groups
                        or partitions, and a Registration has no namespace'
                      rule: self == ''
                  service:
                    description: Name of the target service.
                    maxLength: 4096
                    type: string
                  serviceSubset:
                    description: Subset of the target service.
                    maxLength: 4096
                    type: string
                type: object
              requestTimeout:
                description: Timeout for a request.
                maxLength: 32
                pattern: ^(0|-?([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                type: string
              subsets:
                additionalProperties:
                  description: A subset of a service's instances.
                  properties:
                    filter:
                      description: Filter expression that selects the instances, in
                        the syntax of Consul's HTTP API.
                      maxLength: 4096
                      type: string
                    onlyPassing:
                      description: Whether to exclude instances with a check in the
                        `warning` state.
                      type: boolean
                  type: object
                description: Named subsets of the service's instances.
                maxProperties: 64
                type: object
            type: object
            x-kubernetes-validations:
            - message: redirect and failover exclude each other
              rule: '!has(self.redirect) || !has(self.failover) || size(self.failover)
                == 0'
          status:
            description: Sync status of the object.
            properties:
              conditions:
                description: '`Synced` reports whether the servers store the object.
                  `Effective` reports whether it is enforced.'
                items:
                  description: A standard Kubernetes status condition.
                  properties:
                    lastTransitionTime:
                      description: Time of the last change of `status` or of the last
                        sync, in RFC 3339 format.
                      maxLength: 4096
                      type: string
                    message:
                      description: Human-readable explanation.
                      maxLength: 4096
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      type: integer
                    reason:
                      description: Machine-readable reason, in CamelCase.
                      maxLength: 4096
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`.'
                      maxLength: 4096
                      type: string
                    type:
                      description: '`Synced`, `Effective` or `Ready`.'
                      maxLength: 4096
                      type: string
                  type: object
                maxItems: 64
                type: array
              lastSyncedTime:
                description: Time of the last successful sync, in RFC 3339 format.
                maxLength: 4096
                type: string
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: lictor/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/component: crd
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: lictor
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: lictor-0.5.0
  name: servicerouters.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: ServiceRouter
    listKind: ServiceRouterList
    plural: servicerouters
    shortNames:
    - service-router
    singular: servicerouter
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Whether the servers store the object
      jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - description: Time of the last successful sync
      jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Whether the object is enforced
      jsonPath: .status.conditions[?(@.type=="Effective")].status
      name: Effective
      type: string
    - description: Why the object is not effective
      jsonPath: .status.conditions[?(@.status=="False")].reason
      name: Reason
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Routes HTTP requests for the service that has this object's name.
        properties:
          spec:
            description: Routes HTTP requests for the service that has this object's
              name.
            properties:
              routes:
                description: Routes, in order. The first match applies.
                items:
                  description: A route.
                  properties:
                    destination:
                      description: Destination of matching requests.
                      properties:
                        idleTimeout:
                          description: Idle timeout.
                          maxLength: 32
                          pattern: ^(0|-?([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                          type: string
                        namespace:
                          description: Kubernetes namespace of the service, or `default`
                            for an unqualified name. With qualified names, it defaults
                            to the namespace of this object.
                          maxLength: 63
                          pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                          type: string
                        numRetries:
                          description: Maximum number of retries.
                          minimum: 0
                          type: integer
                        partition:
                          description: Consul admin partition. Only `default` is supported.
                          maxLength: 253
                          type: string
                          x-kubernetes-validations:
                          - message: 'is not supported: resources cannot name sameness
                              groups or partitions, and a Registration has no namespace'
                            rule: self in ['', 'default']
                        prefixRewrite:
                          description: Replacement for the matched path or path prefix.
                          maxLength: 4096
                          type: string
                        requestHeaders:
                          description: Changes to the headers of requests.
                          properties:
                            add:
                              additionalProperties:
                                maxLength: 4096
                                type: string
                              description: Headers to add. Existing values are kept.
                              maxProperties: 64
                              type: object
                            remove:
                              description: Names of headers to remove.
                              items:
                                maxLength: 4096
                                type: string
                              maxItems: 64
                              type: array
                            set:
                              additionalProperties:
                                maxLength: 4096
                                type: string
                              description: Headers to set. Existing values are replaced.
                              maxProperties: 64
                              type: object
                          type: object
                        requestTimeout:
                          description: Timeout for a request.
                          maxLength: 32
                          pattern: ^(0|-?([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                          type: string
                        responseHeaders:
                          description: Changes to the headers of responses.
                          properties:
                            add:
                              additionalProperties:
                                maxLength: 4096
                                type: string
                              description: Headers to add. Existing values are kept.
                              maxProperties: 64
                              type: object
                            remove:
                              description: Names of headers to remove.
                              items:
                                maxLength: 4096
                                type: string
                              maxItems: 64
                              type: array
                            set:
                              additionalProperties:
                                maxLength: 4096
                                type: string
                              description: Headers to set. Existing values are replaced.
                              maxProperties: 64
                              type: object
                          type: object
                        retryOn:
                          description: Failure conditions that cause a retry.
                          items:
                            maxLength: 4096
                            type: string
                          maxItems: 64
                          type: array
                        retryOnConnectFailure:
                          description: Whether to retry after a connection failure.
                          type: boolean
                        retryOnStatusCodes:
                          description: HTTP status codes that cause a retry.
                          items:
                            minimum: 0
                            type: integer
                          maxItems: 64
                          type: array
                        service:
                          description: Name of the destination service. Defaults to
                            this service.
                          maxLength: 4096
                          type: string
                        serviceSubset:
                          description: Subset of the destination service.
                          maxLength: 4096
                          type: string
                      type: object
                    match:
                      description: Criteria that a request must match. If unset, all
                        requests match.
                      properties:
                        http:
                          description: HTTP criteria.
                          properties:
                            caseInsensitive:
                              description: Whether path matching is case-insensitive.
                              type: boolean
                            header:
                              description: Header criteria. All of them must match.
                              items:
                                description: Criteria for one header.
                                properties:
                                  exact:
                                    description: Exact value to match.
                                    maxLength: 4096
                                    type: string
                                  invert:
                                    description: Whether to invert the match.
                                    type: boolean
                                  name:
                                    description: Header name.
                                    maxLength: 4096
                                    type: string
                                  prefix:
                                    description: Value prefix to match.
                                    maxLength: 4096
                                    type: string
                                  present:
                                    description: Matches if the header is present,
                                      with any value.
                                    type: boolean
                                  regex:
                                    description: Regular expression that must match
                                      the whole value.
                                    maxLength: 4096
                                    type: string
                                  suffix:
                                    description: Value suffix to match.
                                    maxLength: 4096
                                    type: string
                                required:
                                - name
                                type: object
                              maxItems: 64
                              type: array
                            methods:
                              description: HTTP methods to match. If empty, all methods
                                match.
                              items:
                                maxLength: 4096
                                type: string
                              maxItems: 64
                              type: array
                            pathExact:
                              description: Exact path to match.
                              maxLength: 4096
                              type: string
                            pathPrefix:
                              description: Path prefix to match.
                              maxLength: 4096
                              type: string
                            pathRegex:
                              description: Regular expression that must match the
                                whole path.
                              maxLength: 4096
                              type: string
                            queryParam:
                              description: Query parameter criteria. All of them must
                                match.
                              items:
                                description: Criteria for one query parameter.
                                properties:
                                  exact:
                                    description: Exact value to match.
                                    maxLength: 4096
                                    type: string
                                  name:
                                    description: Parameter name.
                                    maxLength: 4096
                                    type: string
                                  present:
                                    description: Matches if the parameter is present,
                                      with any value.
                                    type: boolean
                                  regex:
                                    description: Regular expression that must match
                                      the whole value.
                                    maxLength: 4096
                                    type: string
                                required:
                                - name
                                type: object
                              maxItems: 64
                              type: array
                          type: object
                          x-kubernetes-validations:
                          - message: at most one of pathExact, pathPrefix and pathRegex
                              may be set
                            rule: '(has(self.pathExact) ? 1 : 0) + (has(self.pathPrefix)
                              ? 1 : 0) + (has(self.pathRegex) ? 1 : 0) <= 1'
                      type: object
                  type: object
                  x-kubernetes-validations:
                  - message: destination.prefixRewrite needs match.http.pathExact
                      or match.http.pathPrefix
                    rule: '!has(self.destination) || !has(self.destination.prefixRewrite)
                      || (has(self.match) && has(self.match.http) && (has(self.match.http.pathExact)
                      || has(self.match.http.pathPrefix)))'
                maxItems: 256
                type: array
            type: object
          status:
            description: Sync status of the object.
            properties:
              conditions:
                description: '`Synced` reports whether the servers store the object.
                  `Effective` reports whether it is enforced.'
                items:
                  description: A standard Kubernetes status condition.
                  properties:
                    lastTransitionTime:
                      description: Time of the last change of `status` or of the last
                        sync, in RFC 3339 format.
                      maxLength: 4096
                      type: string
                    message:
                      description: Human-readable explanation.
                      maxLength: 4096
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      type: integer
                    reason:
                      description: Machine-readable reason, in CamelCase.
                      maxLength: 4096
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`.'
                      maxLength: 4096
                      type: string
                    type:
                      description: '`Synced`, `Effective` or `Ready`.'
                      maxLength: 4096
                      type: string
                  type: object
                maxItems: 64
                type: array
              lastSyncedTime:
                description: Time of the last successful sync, in RFC 3339 format.
                maxLength: 4096
                type: string
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: lictor/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/component: crd
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: lictor
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: lictor-0.5.0
  name: servicesplitters.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: ServiceSplitter
    listKind: ServiceSplitterList
    plural: servicesplitters
    shortNames:
    - service-splitter
    singular: servicesplitter
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Whether the servers store the object
      jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - description: Time of the last successful sync
      jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Whether the object is enforced
      jsonPath: .status.conditions[?(@.type=="Effective")].status
      name: Effective
      type: string
    - description: Why the object is not effective
      jsonPath: .status.conditions[?(@.status=="False")].reason
      name: Reason
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Splits the requests for the service that has this object's name
          across services or subsets.
        properties:
          spec:
            description: Splits the requests for the service that has this object's
              name across services or subsets.
            properties:
              splits:
                description: The splits. Their weights must add up to 100.
                items:
                  description: A share of the requests.
                  properties:
                    namespace:
                      description: Kubernetes namespace of the service, or `default`
                        for an unqualified name. With qualified names, it defaults
                        to the namespace of this object.
                      maxLength: 63
                      pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                      type: string
                    partition:
                      description: Consul admin partition. Only `default` is supported.
                      maxLength: 253
                      type: string
                      x-kubernetes-validations:
                      - message: 'is not supported: resources cannot name sameness
                          groups or partitions, and a Registration has no namespace'
                        rule: self in ['', 'default']
                    requestHeaders:
                      description: Changes to the headers of requests.
                      properties:
                        add:
                          additionalProperties:
                            maxLength: 4096
                            type: string
                          description: Headers to add. Existing values are kept.
                          maxProperties: 64
                          type: object
                        remove:
                          description: Names of headers to remove.
                          items:
                            maxLength: 4096
                            type: string
                          maxItems: 64
                          type: array
                        set:
                          additionalProperties:
                            maxLength: 4096
                            type: string
                          description: Headers to set. Existing values are replaced.
                          maxProperties: 64
                          type: object
                      type: object
                    responseHeaders:
                      description: Changes to the headers of responses.
                      properties:
                        add:
                          additionalProperties:
                            maxLength: 4096
                            type: string
                          description: Headers to add. Existing values are kept.
                          maxProperties: 64
                          type: object
                        remove:
                          description: Names of headers to remove.
                          items:
                            maxLength: 4096
                            type: string
                          maxItems: 64
                          type: array
                        set:
                          additionalProperties:
                            maxLength: 4096
                            type: string
                          description: Headers to set. Existing values are replaced.
                          maxProperties: 64
                          type: object
                      type: object
                    service:
                      description: Name of the destination service. Defaults to this
                        service.
                      maxLength: 4096
                      type: string
                    serviceSubset:
                      description: Subset of the destination service.
                      maxLength: 4096
                      type: string
                    weight:
                      description: Percentage of requests, with a precision of 0.01.
                      maximum: 100
                      minimum: 0
                      type: number
                  type: object
                maxItems: 64
                minItems: 1
                type: array
                x-kubernetes-validations:
                - message: the weights of all splits together must be 100
                  rule: 'self.map(one, has(one.weight) ? one.weight : 0.0).sum() >
                    99.995 && self.map(one, has(one.weight) ? one.weight : 0.0).sum()
                    < 100.005'
            required:
            - splits
            type: object
          status:
            description: Sync status of the object.
            properties:
              conditions:
                description: '`Synced` reports whether the servers store the object.
                  `Effective` reports whether it is enforced.'
                items:
                  description: A standard Kubernetes status condition.
                  properties:
                    lastTransitionTime:
                      description: Time of the last change of `status` or of the last
                        sync, in RFC 3339 format.
                      maxLength: 4096
                      type: string
                    message:
                      description: Human-readable explanation.
                      maxLength: 4096
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      type: integer
                    reason:
                      description: Machine-readable reason, in CamelCase.
                      maxLength: 4096
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`.'
                      maxLength: 4096
                      type: string
                    type:
                      description: '`Synced`, `Effective` or `Ready`.'
                      maxLength: 4096
                      type: string
                  type: object
                maxItems: 64
                type: array
              lastSyncedTime:
                description: Time of the last successful sync, in RFC 3339 format.
                maxLength: 4096
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: lictor/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  labels:
    app.kubernetes.io/component: crd
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: lictor
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: lictor-0.5.0
  name: terminatinggateways.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: TerminatingGateway
    listKind: TerminatingGatewayList
    plural: terminatinggateways
    shortNames:
    - terminating-gateway
    singular: terminatinggateway
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Whether the servers store the object
      jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - description: Time of the last successful sync
      jsonPath: .status.lastSyncedTime
      name: Last Synced
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Whether the object is enforced
      jsonPath: .status.conditions[?(@.type=="Effective")].status
      name: Effective
      type: string
    - description: Why the object is not effective
      jsonPath: .status.conditions[?(@.status=="False")].reason
      name: Reason
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Links services outside the mesh to the terminating gateway that
          has this object's name.
        properties:
          spec:
            description: Links services outside the mesh to the terminating gateway
              that has this object's name.
            properties:
              deployment:
                description: Not applied. The chart value `terminatingGateways` defines
                  the gateway's pods.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              services:
                description: The linked services. The gateway gets a mesh certificate
                  for each of them.
                items:
                  description: A service outside the mesh.
                  properties:
                    caFile:
                      description: Path of the CA certificates in the gateway's pod.
                        If set, the gateway connects with TLS.
                      maxLength: 4096
                      type: string
                    certFile:
                      description: Path of the gateway's client certificate. It requires
                        `caFile` and `keyFile`.
                      maxLength: 4096
                      type: string
                    disableAutoHostRewrite:
                      description: Whether to keep the caller's `Host` header instead
                        of using the service's host name.
                      type: boolean
                    keyFile:
                      description: Path of the private key for `certFile`.
                      maxLength: 4096
                      type: string
                    name:
                      description: Name of the service, or `*` for all services outside
                        the mesh.
                      maxLength: 4096
                      type: string
                    namespace:
                      description: Kubernetes namespace of the service, or `default`
                        for an unqualified name.
                      maxLength: 63
                      pattern: ^([*]|[a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                      type: string
                    secretRef:
                      description: Not applied. Mount the Secret with the chart value
                        `extraVolumes` of the gateway.
                      properties:
                        name:
                          description: Name of the Secret.
                          maxLength: 4096
                          type: string
                      type: object
                    sni:
                      description: Server name that the gateway sends and verifies.
                        It requires `caFile`.
                      maxLength: 4096
                      type: string
                  type: object
                maxItems: 4096
                type: array
            type: object
          status:
            description: Sync status of the object.
            properties:
              conditions:
                description: '`Synced` reports whether the servers store the object.
                  `Effective` reports whether it is enforced.'
                items:
                  description: A standard Kubernetes status condition.
                  properties:
                    lastTransitionTime:
                      description: Time of the last change of `status` or of the last
                        sync, in RFC 3339 format.
                      maxLength: 4096
                      type: string
                    message:
                      description: Human-readable explanation.
                      maxLength: 4096
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      type: integer
                    reason:
                      description: Machine-readable reason, in CamelCase.
                      maxLength: 4096
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`.'
                      maxLength: 4096
                      type: string
                    type:
                      description: '`Synced`, `Effective` or `Ready`.'
                      maxLength: 4096
                      type: string
                  type: object
                maxItems: 64
                type: array
              lastSyncedTime:
                description: Time of the last successful sync, in RFC 3339 format.
                maxLength: 4096
                type: string
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
# Source: lictor/templates/cleanup-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: lictor:lictor-cleanup
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
rules:
  # Detect an uninstall or the deletion of the namespace.
  - {apiGroups: [""], resources: [namespaces], resourceNames: [lictor], verbs: [get]}
  # Delete the copies of the mesh root certificates.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-roots], verbs: [list, delete]}
  # Record that intentions are no longer enforced.
  - {apiGroups: [consul.hashicorp.com], resources: [serviceintentions], verbs: [list]}
  - {apiGroups: [consul.hashicorp.com], resources: [serviceintentions/status], verbs: [patch]}
  # Delete the webhook configuration if Helm did not.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [lictor-lictor-injector]
    verbs: [delete]
  # Delete the cleanup objects. This role is removed together with its binding.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterrolebindings]
    resourceNames: ["lictor:lictor-cleanup"]
    verbs: [patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings]
    resourceNames: [lictor-cleanup, "lictor:lictor-cleanup-dns"]
    verbs: [patch, delete]
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [lictor-operator], verbs: [patch]}
---
# Source: lictor/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: lictor:lictor-operator
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
rules:
  # Registration reads pods, their Services, and the region and zone of their nodes. The cluster name is derived from
  # the UID of kube-system.
  - {apiGroups: [""], resources: [pods, services, namespaces, nodes], verbs: [list, watch]}
  # Fit the sidecar's resources to the namespace, and warn if an injected pod does not fit.
  - {apiGroups: [""], resources: [limitranges, resourcequotas], verbs: [list, watch]}
  # Replace pods that missed their sidecar or the CNI plugin.
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  # Copy the mesh root certificates to every namespace that allows injection. resourceNames can restrict create here,
  # because a server-side apply request names its object.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-roots], verbs: [list, watch, create, patch]}
  # Read custom resources and update their status.
  - {apiGroups: [consul.hashicorp.com], resources: [ingressgateways, jwtproviders, meshes, proxydefaults, registrations, servicedefaults, serviceintentions, serviceresolvers, servicerouters, servicesplitters, terminatinggateways], verbs: [list, watch]}
  - {apiGroups: [consul.hashicorp.com], resources: [ingressgateways/status, jwtproviders/status, meshes/status, proxydefaults/status, registrations/status, servicedefaults/status, serviceintentions/status, serviceresolvers/status, servicerouters/status, servicesplitters/status, terminatinggateways/status], verbs: [patch]}
  # Without global.peering.enabled, the status of a peering resource reports that it is not applied.
  - {apiGroups: [consul.hashicorp.com], resources: [exportedservices, peeringacceptors, peeringdialers], verbs: [list, watch]}
  - {apiGroups: [consul.hashicorp.com], resources: [exportedservices/status, peeringacceptors/status, peeringdialers/status], verbs: [patch]}
  # Remove finalizers that earlier versions set.
  - {apiGroups: [consul.hashicorp.com], resources: [serviceintentions], verbs: [patch]}
  # Set the caBundle of the operator's webhook.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [lictor-lictor-injector]
    verbs: [get, list, watch, patch]
  # Detect another lictor release in the cluster.
  - {apiGroups: [admissionregistration.k8s.io], resources: [mutatingwebhookconfigurations], verbs: [list]}
  # Make the release's namespace the owner of the release's objects outside that namespace. The patch verb grants no
  # additional permissions. OpenShift requires the delete verb to change an object's owner.
  - {apiGroups: [""], resources: [namespaces], resourceNames: [lictor], verbs: [get]}
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles, clusterrolebindings]
    resourceNames: ["lictor:lictor-operator","lictor:lictor-server","lictor:lictor-cleanup"]
    verbs: [patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles]
    resourceNames: ["lictor:lictor-view", "lictor:lictor-edit"]
    verbs: [patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings]
    resourceNames: ["lictor:lictor-operator-dns", "lictor:lictor-cleanup-dns"]
    verbs: [patch, delete]
  # Transparent proxy routes and catalog sync need the endpoints of Services.
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  # Report problems as Events.
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [create]}
---
# Source: lictor/templates/server-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: lictor:lictor-server
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
rules:
  - {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
  # Name the callers that have no sidecar.
  - {apiGroups: [""], resources: [pods], verbs: [list]}
---
# Source: lictor/templates/user-rbac.yaml
# Kubernetes adds these rules to its roles view, edit and admin.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: lictor:lictor-view
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: user-role
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - {apiGroups: [consul.hashicorp.com], resources: [exportedservices, ingressgateways, jwtproviders, meshes, peeringacceptors, peeringdialers, proxydefaults, servicedefaults, serviceintentions, serviceresolvers, servicerouters, servicesplitters, terminatinggateways, registrations], verbs: [get, list, watch]}
  - {apiGroups: [lictor.dev], resources: [gatewayaccesspolicies], verbs: [get, list, watch]}
---
# Source: lictor/templates/user-rbac.yaml
# The operator applies the kinds that affect the whole mesh only in the administrators' namespaces. Registrations stay
# read-only, as Endpoints do, because they send calls to any address.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: lictor:lictor-edit
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: user-role
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - {apiGroups: [consul.hashicorp.com], resources: [exportedservices, ingressgateways, jwtproviders, meshes, peeringacceptors, peeringdialers, proxydefaults, servicedefaults, serviceintentions, serviceresolvers, servicerouters, servicesplitters, terminatinggateways], verbs: [create, delete, deletecollection, patch, update]}
  - {apiGroups: [lictor.dev], resources: [gatewayaccesspolicies], verbs: [create, delete, deletecollection, patch, update]}
---
# Source: lictor/templates/cleanup-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: lictor:lictor-cleanup
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "lictor:lictor-cleanup"}
subjects:
  - {kind: ServiceAccount, name: lictor-operator, namespace: lictor}
---
# Source: lictor/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: lictor:lictor-operator
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "lictor:lictor-operator"}
subjects:
  - {kind: ServiceAccount, name: lictor-operator, namespace: lictor}
---
# Source: lictor/templates/server-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: lictor:lictor-server
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "lictor:lictor-server"}
subjects:
  - {kind: ServiceAccount, name: lictor-server, namespace: lictor}
---
# Source: lictor/templates/cleanup-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: lictor-cleanup
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
rules:
  # Detect an uninstall.
  - {apiGroups: [apps], resources: [deployments], resourceNames: [lictor-operator], verbs: [get]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [lictor-server], verbs: [get]}
  - {apiGroups: [""], resources: [services], resourceNames: [lictor-webhook], verbs: [get]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-operator], verbs: [get]}
  # Delete the objects that the operator created: the webhook CA, the server keys and the lease.
  - {apiGroups: [""], resources: [secrets], resourceNames: [lictor-operator-webhook-ca, lictor-server-keys], verbs: [get, delete]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [lictor-operator], verbs: [delete]}
  # Delete the operator's ServiceAccount, as the last step. This role and its binding are removed together with it.
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [lictor-operator], verbs: [delete]}
---
# Source: lictor/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: lictor-operator
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
rules:
  # Store the webhook CA. resourceNames can restrict create, because a server-side apply request names its object.
  - {apiGroups: [""], resources: [secrets], resourceNames: [lictor-operator-webhook-ca], verbs: [get, list, watch, create, patch, update]}
  # Create the server TLS CA and gossip key if they are missing, and detect servers that run with other keys.
  - {apiGroups: [""], resources: [secrets], resourceNames: [lictor-server-keys], verbs: [get, create, patch]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [lictor-server], verbs: [get]}
  # Annotate the StatefulSet, so that Kubernetes retries the creation of missing server pods.
  - {apiGroups: [apps], resources: [statefulsets/status], resourceNames: [lictor-server], verbs: [patch]}
  # Record when namespaces turn injection on.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-injection-history], verbs: [get, patch]}
  # Record the owners of service names for a rebuild.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-checkpoint], verbs: [get, patch]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-security-records], verbs: [get, patch]}
  # Leader election. resourceNames cannot restrict an ordinary create request.
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [lictor-operator], verbs: [get, update]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
---
# Source: lictor/templates/server-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: lictor-server
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
rules:
  # The leader watches the ConfigMap. Server-side apply recreates it if it was deleted.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-roots], verbs: [create, get, list, patch, watch]}
  # A starting server detects lost or older data.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-checkpoint], verbs: [get]}
  # Keep a copy of the mesh CA.
  - {apiGroups: [""], resources: [secrets], resourceNames: [lictor-ca-backup], verbs: [get, patch]}
  # The copy is safe to use only with the revocations of deleted pods.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-security-records], verbs: [get]}
  # A terminating server detects a scale-down. A single server has this rule too, because a rollback to one server
  # replaces this Role before the other servers terminate.
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [lictor-server], verbs: [get]}
---
# Source: lictor/templates/cleanup-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: lictor-cleanup
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: lictor-cleanup}
subjects:
  - {kind: ServiceAccount, name: lictor-operator, namespace: lictor}
---
# Source: lictor/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: lictor-operator
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: lictor-operator}
subjects:
  - {kind: ServiceAccount, name: lictor-operator, namespace: lictor}
---
# Source: lictor/templates/server-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: lictor-server
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: lictor-server}
subjects:
  - {kind: ServiceAccount, name: lictor-server, namespace: lictor}
---
# Source: lictor/templates/dns.yaml
# Cluster DNS forwards the domain to this Service.
apiVersion: v1
kind: Service
metadata:
  name: lictor-dns
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: dns
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
  ports:
    - {name: dns-udp, port: 53, protocol: UDP, targetPort: dns-udp}
    - {name: dns-tcp, port: 53, protocol: TCP, targetPort: dns-tcp}
---
# Source: lictor/templates/server-services.yaml
apiVersion: v1
kind: Service
metadata:
  name: lictor-server
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  # This Service is not headless, because cluster DNS caches missing or outdated pod addresses for up to 30 seconds.
  # Any ready server can accept a request and forward it to the leader.
  selector:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
  ports:
    - {name: https, port: 8501, targetPort: https}
    - {name: grpc-tls, port: 8503, targetPort: grpc-tls}
---
# Source: lictor/templates/server-services.yaml
# Gives each server a DNS name for traffic between servers.
apiVersion: v1
kind: Service
metadata:
  name: lictor-server-peers
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  clusterIP: None
  # Servers must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
  ports:
    - {name: server-rpc, port: 8300, targetPort: server-rpc}
    - {name: gossip-tcp, port: 8301, targetPort: gossip-tcp}
    - {name: gossip-udp, port: 8301, protocol: UDP, targetPort: gossip-udp}
---
# Source: lictor/templates/ui.yaml
# A separate Service for the web UI, on the servers' HTTPS port.
apiVersion: v1
kind: Service
metadata:
  name: lictor-ui
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: ui
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  selector:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
  ports:
    - {name: https, port: 443, targetPort: https, appProtocol: https}
---
# Source: lictor/templates/webhook.yaml
apiVersion: v1
kind: Service
metadata:
  name: lictor-webhook
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  selector:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
  ports:
    - {name: webhook, port: 443, targetPort: webhook}
---
# Source: lictor/templates/operator.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: lictor-operator
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: lictor
      app.kubernetes.io/instance: lictor
      app.kubernetes.io/component: operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: lictor
        app.kubernetes.io/instance: lictor
        app.kubernetes.io/component: operator
      annotations:
        lictor.dev/config-checksum: 070180e3f3eda2840a0672d3d74657474266c9e8bbefcb054c2c1cb75b01b82d
        consul.hashicorp.com/connect-inject: "false"
    spec:
      serviceAccountName: lictor-operator
      automountServiceAccountToken: true
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      # After an uninstall, the operator needs time to remove its changes outside the release.
      terminationGracePeriodSeconds: 60
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - effect: NoExecute
          key: node.kubernetes.io/not-ready
          operator: Exists
          tolerationSeconds: 30
        - effect: NoExecute
          key: node.kubernetes.io/unreachable
          operator: Exists
          tolerationSeconds: 30
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: lictor
              app.kubernetes.io/instance: lictor
              app.kubernetes.io/component: operator
      containers:
        - name: operator
          image: localhost/lictor-operator:0.5.0
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          ports:
            - {name: webhook, containerPort: 9443}
            - {name: health, containerPort: 8080}
          readinessProbe:
            httpGet: {port: health, path: /readyz}
            periodSeconds: 2
          livenessProbe:
            httpGet: {port: health, path: /healthz}
            periodSeconds: 10
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 20m
              memory: 32Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/lictor, readOnly: true}
            - {name: identity, mountPath: /var/run/lictor, readOnly: true}
      volumes:
        - name: config
          configMap: {name: lictor-operator}
        # The token with which the operator authenticates to the servers.
        - name: identity
          projected:
            sources:
              - serviceAccountToken: {audience: lictor, expirationSeconds: 3600, path: token}
---
# Source: lictor/templates/server.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: lictor-server
  namespace: lictor
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  replicas: 1
  serviceName: lictor-server-peers
  # Servers start in parallel, because they need a quorum to become ready. An update still restarts one server at a
  # time, and waits until that server is a voter again.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 0
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: lictor
      app.kubernetes.io/instance: lictor
      app.kubernetes.io/component: server
  template:
    metadata:
      labels:
        app.kubernetes.io/name: lictor
        app.kubernetes.io/instance: lictor
        app.kubernetes.io/component: server
      annotations:
        lictor.dev/config-checksum: 979d9e560c7cf840821b7d1bbc6e9a8a2c32cbd6ae5ba4880ca00d805cdee865
        lictor.dev/leaves-on-scale-down: "true"
        consul.hashicorp.com/connect-inject: "false"
    spec:
      serviceAccountName: lictor-server
      automountServiceAccountToken: true
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
        fsGroupChangePolicy: OnRootMismatch
      # Covers the preStop hook, and up to 20 seconds in which surplus servers leave Raft after a scale-down.
      terminationGracePeriodSeconds: 30
      nodeSelector:
        kubernetes.io/os: linux
      containers:
        - name: server
          image: localhost/lictor:0.5.0
          args:
            - agent
            - -config-file=/etc/lictor/server.json
            - -config-file=/etc/lictor-keys/gossip.json
            - -hcl=kubernetes { optional_encryption_key_file = "/etc/lictor-encryption/keys" }
            - -node=$(POD_NAME)
            - -advertise=$(POD_IP)
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            # The Unix socket makes `kubectl exec` users administrators. Loopback access alone grants nothing.
            - {name: CONSUL_HTTP_ADDR, value: "unix:///data/http.sock"}
          ports:
            - {name: server-rpc, containerPort: 8300}
            - {name: gossip-tcp, containerPort: 8301}
            - {name: gossip-udp, containerPort: 8301, protocol: UDP}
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
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/lictor, readOnly: true}
            - {name: keys, mountPath: /etc/lictor-keys, readOnly: true}
            - {name: data, mountPath: /data}
            - {name: encryption-key, mountPath: /etc/lictor-encryption, readOnly: true}
      volumes:
        - name: config
          configMap: {name: lictor-server}
        - name: keys
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: lictor-server-keys
                  items:
                    - {key: ca.pem, path: ca.pem}
                    - {key: server.pem, path: server.pem}
                    - {key: server-key.pem, path: server-key.pem}
                    - {key: gossip.json, path: gossip.json}
        - name: encryption-key
          secret: {secretName: "lictor-encryption-key", defaultMode: 288, items: [{key: keys, path: keys}], optional: true}
  # Immutable. To change the volumes, follow docs/kubernetes/upgrade.md.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
---
# Source: lictor/templates/webhook.yaml
# The operator maintains caBundle. While the operator is down, the API server rejects only the pods that would get a
# sidecar. The release's namespace and kube-system are never selected, so the chart's own pods can always start.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: lictor-lictor-injector
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations:
    # Stops AKS from editing the selectors, which already exclude its namespaces. Argo CD would keep reverting those
    # edits, and Helm 4 would refuse to upgrade.
    admissions.enforcer/disabled: "true"
webhooks:
  - name: injector.lictor.dev
    failurePolicy: Fail
    admissionReviewVersions: [v1]
    clientConfig:
      service: {name: lictor-webhook, namespace: lictor, port: 443, path: /mutate}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    matchPolicy: Equivalent
    reinvocationPolicy: IfNeeded
    sideEffects: None
    timeoutSeconds: 5
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values:
          - kube-system
          - kube-public
          - kube-node-lease
          - lictor
          - local-path-storage
          - longhorn-system
          - openebs
          - rook-ceph
          - gke-managed-cim
          - gmp-system
        - key: kubernetes.azure.com/managedby
          operator: NotIn
          values:
          - aks
    matchConditions:
      # Every annotation value except false goes to the webhook, which rejects invalid values.
      - name: asked
        expression: "!((!has(object.metadata.annotations) ? '' : 'lictor.dev/connect-inject' in object.metadata.annotations ? object.metadata.annotations['lictor.dev/connect-inject'] : 'consul.hashicorp.com/connect-inject' in object.metadata.annotations ? object.metadata.annotations['consul.hashicorp.com/connect-inject'] : '') in ['', '0', 'f', 'F', 'FALSE', 'false', 'False'])"
  - name: namespaces.injector.lictor.dev
    failurePolicy: Fail
    admissionReviewVersions: [v1]
    clientConfig:
      service: {name: lictor-webhook, namespace: lictor, port: 443, path: /mutate/default}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    matchPolicy: Equivalent
    reinvocationPolicy: IfNeeded
    sideEffects: None
    timeoutSeconds: 5
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values:
          - kube-system
          - kube-public
          - kube-node-lease
          - lictor
          - local-path-storage
          - longhorn-system
          - openebs
          - rook-ceph
          - gke-managed-cim
          - gmp-system
        - key: lictor.dev/connect-inject
          operator: Exists
        - key: lictor.dev/connect-inject
          operator: NotIn
          values:
          - "0"
          - f
          - F
          - "FALSE"
          - "false"
          - "False"
          - ""
        - key: kubernetes.azure.com/managedby
          operator: NotIn
          values:
          - aks
    matchConditions:
      - name: not-asked
        expression: "(!has(object.metadata.annotations) ? '' : 'lictor.dev/connect-inject' in object.metadata.annotations ? object.metadata.annotations['lictor.dev/connect-inject'] : 'consul.hashicorp.com/connect-inject' in object.metadata.annotations ? object.metadata.annotations['consul.hashicorp.com/connect-inject'] : '') == ''"
      - name: has-a-network
        expression: "!has(object.spec.hostNetwork) || !object.spec.hostNetwork"
      - name: not-a-static-pod
        expression: "!has(object.metadata.annotations) || !('kubernetes.io/config.mirror' in object.metadata.annotations)"
      - name: on-linux
        expression: >-
          (!has(object.spec.os) || object.spec.os.name != 'windows')
          && !(has(object.spec.nodeSelector) && 'kubernetes.io/os' in object.spec.nodeSelector
          && object.spec.nodeSelector['kubernetes.io/os'] == 'windows')
  - name: others.injector.lictor.dev
    failurePolicy: Fail
    admissionReviewVersions: [v1]
    clientConfig:
      service: {name: lictor-webhook, namespace: lictor, port: 443, path: /mutate/default}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    matchPolicy: Equivalent
    reinvocationPolicy: IfNeeded
    sideEffects: None
    timeoutSeconds: 5
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values:
          - kube-system
          - kube-public
          - kube-node-lease
          - lictor
          - local-path-storage
          - longhorn-system
          - openebs
          - rook-ceph
          - gke-managed-cim
          - gmp-system
        - key: lictor.dev/connect-inject
          operator: DoesNotExist
        - key: consul.hashicorp.com/connect-inject
          operator: Exists
        - key: consul.hashicorp.com/connect-inject
          operator: NotIn
          values:
          - "0"
          - f
          - F
          - "FALSE"
          - "false"
          - "False"
          - ""
        - key: kubernetes.azure.com/managedby
          operator: NotIn
          values:
          - aks
    matchConditions:
      - name: not-asked
        expression: "(!has(object.metadata.annotations) ? '' : 'lictor.dev/connect-inject' in object.metadata.annotations ? object.metadata.annotations['lictor.dev/connect-inject'] : 'consul.hashicorp.com/connect-inject' in object.metadata.annotations ? object.metadata.annotations['consul.hashicorp.com/connect-inject'] : '') == ''"
      - name: has-a-network
        expression: "!has(object.spec.hostNetwork) || !object.spec.hostNetwork"
      - name: not-a-static-pod
        expression: "!has(object.metadata.annotations) || !('kubernetes.io/config.mirror' in object.metadata.annotations)"
      - name: on-linux
        expression: >-
          (!has(object.spec.os) || object.spec.os.name != 'windows')
          && !(has(object.spec.nodeSelector) && 'kubernetes.io/os' in object.spec.nodeSelector
          && object.spec.nodeSelector['kubernetes.io/os'] == 'windows')
  # Warns about fields of custom resources that are not applied, about workloads whose pods will be rejected, and about
  # operations that stop the mesh. It changes no object, and is listed here to share the caBundle. Nothing waits for an
  # operator that is down.
  - name: resources.check.lictor.dev
    failurePolicy: Ignore
    admissionReviewVersions: [v1]
    clientConfig:
      service: {name: lictor-webhook, namespace: lictor, port: 443, path: /check}
    rules:
      - apiGroups: [consul.hashicorp.com]
        apiVersions: [v1alpha1]
        resources: [exportedservices, ingressgateways, jwtproviders, meshes, peeringacceptors, peeringdialers, proxydefaults, registrations, servicedefaults, serviceintentions, serviceresolvers, servicerouters, servicesplitters, terminatinggateways]
        operations: [CREATE, UPDATE]
        scope: "*"
      - {apiGroups: [apps], apiVersions: [v1], resources: [daemonsets, deployments, statefulsets], operations: [CREATE, UPDATE], scope: Namespaced}
      - {apiGroups: [batch], apiVersions: [v1], resources: [cronjobs, jobs], operations: [CREATE, UPDATE], scope: Namespaced}
      # The match conditions narrow these to the release's own objects.
      - {apiGroups: [""], apiVersions: [v1], resources: [secrets], operations: [UPDATE], scope: Namespaced}
      - {apiGroups: [""], apiVersions: [v1], resources: [namespaces], operations: [DELETE], scope: Cluster}
      - {apiGroups: [""], apiVersions: [v1], resources: [pods/eviction], operations: [CREATE], scope: Namespaced}
    matchConditions:
      - name: only-services-of-gateways
        expression: >-
          request.resource.resource != 'services'
          || has(oldObject.metadata.annotations) && 'lictor.dev/gateway' in oldObject.metadata.annotations
      # Helm marks the Secret of its release before it deletes anything.
      - name: only-the-uninstall
        expression: >-
          request.resource.resource != 'secrets'
          || request.namespace == 'lictor' && request.name.startsWith('sh.helm.release.v1.lictor.v')
          && has(object.metadata.labels) && 'status' in object.metadata.labels && object.metadata.labels['status'] == 'uninstalling'
      - name: only-the-release-namespace
        expression: request.resource.resource != 'namespaces' || oldObject.metadata.name == 'lictor'
      - name: only-the-server
        expression: >-
          request.resource.resource != 'pods'
          || request.namespace == 'lictor' && request.name == 'lictor-server-0'
    matchPolicy: Equivalent
    reinvocationPolicy: Never
    sideEffects: None
    timeoutSeconds: 2
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-node-lease]}
        - {key: kubernetes.azure.com/managedby, operator: NotIn, values: [aks]}
