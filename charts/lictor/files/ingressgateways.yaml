# Generated: cargo run -p lictor-operator --bin crdgen
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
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
                          description: Addresses or networks, such as `10.0.0.0/8`. Other clients are denied.
                          items:
                            maxLength: 4096
                            type: string
                          maxItems: 16384
                          minItems: 1
                          type: array
                        deniedNetworks:
                          description: Addresses or networks whose clients are denied, even if they are also allowed.
                          items:
                            maxLength: 4096
                            type: string
                          maxItems: 16384
                          type: array
                        externalAuth:
                          description: A mesh service that decides each request.
                          properties:
                            allowedHeaders:
                              description: Request headers for the service. HTTP also gets `Authorization`, and gRPC gets all by default.
                              items:
                                maxLength: 4096
                                type: string
                              maxItems: 64
                              type: array
                            allowedResponseHeaders:
                              description: Headers of the service's response that the backend receives.
                              items:
                                maxLength: 4096
                                type: string
                              maxItems: 64
                              type: array
                            forwardBodyBytes:
                              description: Maximum size of the body that the service receives. A longer body gets status 413.
                              minimum: 0
                              type: integer
                            path:
                              description: Text that precedes the request's path, such as `/check`.
                              maxLength: 4096
                              type: string
                            protocol:
                              description: '`http` (the default), or `grpc` for Envoy''s authorization API.'
                              maxLength: 4096
                              type: string
                            service:
                              description: Name of the service in the catalog, such as `sso` or `sso.NAMESPACE`.
                              maxLength: 4096
                              type: string
                            timeout:
                              description: Timeout for the decision, up to `1m`. The default is `5s`.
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
                          description: Limits the requests of each client on each pod of the gateway.
                          properties:
                            burst:
                              description: Number of requests that a client may send at once. The default is `requests`.
                              maximum: 1000000000
                              minimum: 1
                              type: integer
                            per:
                              description: Length of the period, up to `24h`. The default is `1s`.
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
                      description: How the listener learns the address of its clients, and how it limits them.
                      properties:
                        maxConnections:
                          description: Maximum number of connections of one client.
                          minimum: 0
                          type: integer
                        proxyProtocol:
                          description: Whether each connection starts with a PROXY protocol header.
                          type: boolean
                        trustedHops:
                          description: Number of HTTP proxies that append to `x-forwarded-for`.
                          minimum: 0
                          type: integer
                        trustedProxies:
                          description: Addresses or networks of the proxies. An empty list trusts every peer.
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
                          description: Adds `x-forwarded-host`, `x-forwarded-port` and `x-real-ip` to requests.
                          type: boolean
                        hsts:
                          description: The `strict-transport-security` header of responses over HTTPS, such as `max-age=31536000`.
                          maxLength: 4096
                          type: string
                      type: object
                    port:
                      description: Port in the gateway's pods. The chart value `service.ports` of the gateway must list it.
                      maximum: 65535
                      minimum: 1
                      type: integer
                    protocol:
                      description: '`tcp` (the default), `http`, `http2` or `grpc`. It must match the services'' protocol.'
                      maxLength: 4096
                      type: string
                    redirectToHTTPS:
                      description: Redirects the requests that clients send without TLS.
                      properties:
                        port:
                          description: The port that clients use for HTTPS. The default is 443.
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
                      description: The exposed services. A `tcp` listener has exactly one.
                      items:
                        description: A service behind a listener.
                        properties:
                          access:
                            description: Rules for the service's clients, in addition to those of the listener.
                            properties:
                              allowedNetworks:
                                description: Addresses or networks, such as `10.0.0.0/8`. Other clients are denied.
                                items:
                                  maxLength: 4096
                                  type: string
                                maxItems: 16384
                                minItems: 1
                                type: array
                              deniedNetworks:
                                description: Addresses or networks whose clients are denied, even if they are also allowed.
                                items:
                                  maxLength: 4096
                                  type: string
                                maxItems: 16384
                                type: array
                              externalAuth:
                                description: A mesh service that decides each request.
                                properties:
                                  allowedHeaders:
                                    description: Request headers for the service. HTTP also gets `Authorization`, and gRPC gets all by default.
                                    items:
                                      maxLength: 4096
                                      type: string
                                    maxItems: 64
                                    type: array
                                  allowedResponseHeaders:
                                    description: Headers of the service's response that the backend receives.
                                    items:
                                      maxLength: 4096
                                      type: string
                                    maxItems: 64
                                    type: array
                                  forwardBodyBytes:
                                    description: Maximum size of the body that the service receives. A longer body gets status 413.
                                    minimum: 0
                                    type: integer
                                  path:
                                    description: Text that precedes the request's path, such as `/check`.
                                    maxLength: 4096
                                    type: string
                                  protocol:
                                    description: '`http` (the default), or `grpc` for Envoy''s authorization API.'
                                    maxLength: 4096
                                    type: string
                                  service:
                                    description: Name of the service in the catalog, such as `sso` or `sso.NAMESPACE`.
                                    maxLength: 4096
                                    type: string
                                  timeout:
                                    description: Timeout for the decision, up to `1m`. The default is `5s`.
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
                                description: Limits the requests of each client on each pod of the gateway.
                                properties:
                                  burst:
                                    description: Number of requests that a client may send at once. The default is `requests`.
                                    maximum: 1000000000
                                    minimum: 1
                                    type: integer
                                  per:
                                    description: Length of the period, up to `24h`. The default is `1s`.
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
                                description: Whether requests may carry cookies. It cannot be combined with the origin `*`.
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
                                description: Origins such as `https://example.com` or `https://*.example.com`, or `*`.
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
                            description: Host names that select this service. The default is `NAME.ingress.*`.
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
                            description: Maximum number of requests waiting for a connection.
                            minimum: 0
                            type: integer
                          name:
                            description: Name of the service, or `*` for all mesh services with the listener's protocol.
                            maxLength: 4096
                            type: string
                          namespace:
                            description: Kubernetes namespace of the service, or `default` for an unqualified name.
                            maxLength: 63
                            pattern: ^([*]|[a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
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
                          description: Whether to serve TLS with a certificate from the mesh CA.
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
                          - ''
                          - TLS_AUTO
                          - TLSv1_0
                          - TLSv1_1
                          - TLSv1_2
                          - TLSv1_3
                          type: string
                        tlsMinVersion:
                          description: Minimum TLS version.
                          enum:
                          - ''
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
                    description: Whether to serve TLS with a certificate from the mesh CA.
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
                    - ''
                    - TLS_AUTO
                    - TLSv1_0
                    - TLSv1_1
                    - TLSv1_2
                    - TLSv1_3
                    type: string
                  tlsMinVersion:
                    description: Minimum TLS version.
                    enum:
                    - ''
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
