# Generated: cargo run -p lictor-operator --bin crdgen
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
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
        description: Protocol and proxy settings for the service that has this object's name.
        properties:
          spec:
            description: Protocol and proxy settings for the service that has this object's name.
            properties:
              balanceInboundConnections:
                description: Strategy for distributing inbound connections across proxy threads.
                enum:
                - ''
                - exact_balance
                type: string
              destination:
                description: Addresses and port of a service outside the mesh, which a TerminatingGateway can link. Only objects in the administrators' namespaces may set it.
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
                      description: Whether the proxy must fail if the extension cannot be applied.
                      type: boolean
                  type: object
                maxItems: 64
                type: array
              expose:
                description: HTTP paths to expose without mTLS.
                properties:
                  checks:
                    description: Whether to expose the paths of the service's HTTP and gRPC checks.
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
                          - ''
                          - http
                          - http2
                          type: string
                      type: object
                    maxItems: 64
                    type: array
                type: object
              externalSNI:
                description: TLS server name (SNI) to use for a service outside the mesh.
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
                description: Maximum number of concurrent inbound connections per instance. 0 means no limit.
                minimum: 0
                type: integer
              maxRequestHeadersKB:
                description: Maximum size of a request's headers, in KiB. The default is 60.
                minimum: 0
                type: integer
              meshGateway:
                description: Use of mesh gateways for connections to other datacenters.
                properties:
                  mode:
                    description: 'Gateway mode: `none`, `local` or `remote`.'
                    enum:
                    - ''
                    - none
                    - local
                    - remote
                    type: string
                type: object
              mode:
                description: Proxy mode. In `transparent` mode, connections are redirected to the proxy.
                enum:
                - ''
                - transparent
                - direct
                type: string
              mutualTLSMode:
                description: mTLS mode. `permissive` also accepts connections without mTLS.
                enum:
                - ''
                - strict
                - permissive
                type: string
              protocol:
                description: 'Protocol of the service: `tcp` (the default), `http`, `http2` or `grpc`. Routers, splitters and intention permissions require a protocol other than `tcp`.'
                enum:
                - ''
                - tcp
                - http
                - http2
                - grpc
                type: string
              rateLimits:
                description: Limits on the rate of inbound requests. They require a protocol other than `tcp`.
                properties:
                  instanceLevel:
                    description: Limits that apply to each instance separately.
                    properties:
                      requestsMaxBurst:
                        description: Maximum number of requests in a burst. The default is `requestsPerSecond`.
                        minimum: 0
                        type: integer
                      requestsPerSecond:
                        description: Average number of requests per second, for requests that match no route. 0 means no limit.
                        minimum: 0
                        type: integer
                      routes:
                        description: Limits for individual paths. The first match applies.
                        items:
                          description: The rate limit for some paths. Set exactly one of `pathExact`, `pathPrefix` and `pathRegex`.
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
                              description: Regular expression that must match the whole path.
                              maxLength: 4096
                              type: string
                            requestsMaxBurst:
                              description: Maximum number of requests in a burst. The default is `requestsPerSecond`.
                              minimum: 0
                              type: integer
                            requestsPerSecond:
                              description: Average number of requests per second. Must be at least 1.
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
                    description: Whether clients may connect to an instance's own IP address. Pods do not need this.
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
                            description: Maximum number of requests waiting for a connection.
                            minimum: 0
                            type: integer
                        type: object
                      meshGateway:
                        description: Use of mesh gateways for connections to other datacenters.
                        properties:
                          mode:
                            description: 'Gateway mode: `none`, `local` or `remote`.'
                            enum:
                            - ''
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
                        description: Kubernetes namespace of the service, or `default` for an unqualified name. With qualified names, it defaults to the namespace of this object.
                        maxLength: 63
                        pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                        type: string
                      partition:
                        description: Consul admin partition. Only `default` is supported.
                        maxLength: 253
                        type: string
                        x-kubernetes-validations:
                        - message: 'is not supported: resources cannot name sameness groups or partitions, and a Registration has no namespace'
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
                            description: Percentage chance that an instance is ejected after consecutive 5xx responses.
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
                            description: Number of consecutive failures that causes an ejection.
                            minimum: 0
                            type: integer
                        type: object
                      peer:
                        description: Cluster peer that has the service. `namespace` then refers to the peer's namespace, and has no default.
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
                              description: Maximum number of requests waiting for a connection.
                              minimum: 0
                              type: integer
                          type: object
                        meshGateway:
                          description: Use of mesh gateways for connections to other datacenters.
                          properties:
                            mode:
                              description: 'Gateway mode: `none`, `local` or `remote`.'
                              enum:
                              - ''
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
                          description: Kubernetes namespace of the service, or `default` for an unqualified name. With qualified names, it defaults to the namespace of this object.
                          maxLength: 63
                          pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                          type: string
                        partition:
                          description: Consul admin partition. Only `default` is supported.
                          maxLength: 253
                          type: string
                          x-kubernetes-validations:
                          - message: 'is not supported: resources cannot name sameness groups or partitions, and a Registration has no namespace'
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
                              description: Percentage chance that an instance is ejected after consecutive 5xx responses.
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
                              description: Number of consecutive failures that causes an ejection.
                              minimum: 0
                              type: integer
                          type: object
                        peer:
                          description: Cluster peer that has the service. `namespace` then refers to the peer's namespace, and has no default.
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
                  rule: '!has(self.overrides) || self.overrides.all(one, has(one.name) && one.name != '''')'
            type: object
            x-kubernetes-validations:
            - message: upstreamConfig and destination exclude each other
              rule: '!has(self.upstreamConfig) || !has(self.destination)'
          status:
            description: Sync status of the object.
            properties:
              conditions:
                description: '`Synced` reports whether the servers store the object. `Effective` reports whether it is enforced.'
                items:
                  description: A standard Kubernetes status condition.
                  properties:
                    lastTransitionTime:
                      description: Time of the last change of `status` or of the last sync, in RFC 3339 format.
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
