# Generated: cargo run -p lictor-operator --bin crdgen
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  labels:
    gateway.networking.k8s.io/policy: Direct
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
        description: Rules that the clients of Gateways or routes must all pass. Several policies add up.
        properties:
          spec:
            description: Rules that the clients of Gateways or routes must all pass. Several policies add up.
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
                        description: Namespace of the Service. The default is that of the policy.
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
                        description: Maximum size in bytes. A request with a longer body gets status 413.
                        maximum: 1048576
                        minimum: 0
                        type: integer
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  grpc:
                    description: Settings for the protocol `GRPC`.
                    properties:
                      allowedHeaders:
                        description: Request headers that the service receives. The default is all.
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
                        description: Request headers that the service receives besides `Host` and `Authorization`.
                        items:
                          maxLength: 4096
                          type: string
                        maxItems: 64
                        type: array
                      allowedResponseHeaders:
                        description: Headers of the service's response that the backend receives. The default is none.
                        items:
                          maxLength: 4096
                          type: string
                        maxItems: 64
                        type: array
                      path:
                        description: Text that precedes the request's path, such as `/check`.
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
                    description: Timeout for the decision, up to `1m`. The default is `5s`.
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
                      description: Name of a Gateway's listener or of a route's rule. The default is all of them.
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
