# Generated: cargo run -p lictor-operator --bin crdgen
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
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
                    description: Lowercase service name, or `*` for all services of the namespace.
                    maxLength: 128
                    minLength: 1
                    pattern: ^(\*|[a-z0-9._-]+)$
                    type: string
                  namespace:
                    description: Kubernetes namespace of the service, `default` for an unqualified name, or `*` for all namespaces. With qualified names, it defaults to the namespace of this object.
                    maxLength: 63
                    pattern: ^(\*|[a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                    type: string
                  partition:
                    description: Consul admin partition. Only `default` is supported.
                    maxLength: 253
                    type: string
                    x-kubernetes-validations:
                    - message: 'is not supported: resources cannot name sameness groups or partitions, and a Registration has no namespace'
                      rule: self in ['', 'default']
                required:
                - name
                type: object
              jwt:
                description: JWT that every allowed request from these sources must carry. The destination's protocol must be `http`, `http2` or `grpc`.
                properties:
                  providers:
                    description: Accepted JWT providers.
                    items:
                      description: A JWT provider.
                      properties:
                        name:
                          description: Name of a JWTProvider resource or of a `jwt-provider` config entry.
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
                      description: Whether to `allow` or `deny` connections from this source.
                      enum:
                      - allow
                      - deny
                      type: string
                    description:
                      description: Free-form description.
                      maxLength: 512
                      type: string
                    name:
                      description: Lowercase name of the source service, or `*` for all services of the namespace.
                      maxLength: 128
                      minLength: 1
                      pattern: ^(\*|[a-z0-9._-]+)$
                      type: string
                    namespace:
                      description: Kubernetes namespace of the service, `default` for an unqualified name, or `*` for all namespaces. With qualified names, it defaults to the namespace of this object.
                      maxLength: 63
                      pattern: ^(\*|[a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                      type: string
                    partition:
                      description: Consul admin partition. Only `default` is supported.
                      maxLength: 253
                      type: string
                      x-kubernetes-validations:
                      - message: 'is not supported: resources cannot name sameness groups or partitions, and a Registration has no namespace'
                        rule: self in ['', 'default']
                    peer:
                      description: Cluster peer that has the service. `namespace` then refers to the peer's namespace, and has no default.
                      maxLength: 63
                      pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                      type: string
                    permissions:
                      description: Rules for HTTP requests. The first match applies. If none matches, the default intention policy applies. The destination's protocol must be `http`, `http2` or `grpc`.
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
                                      description: Matches if the header is present, with any value.
                                      type: boolean
                                    regex:
                                      description: Regular expression that must match the whole value.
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
                                description: HTTP methods to match. If empty, all methods match.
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
                                description: Regular expression that must match the whole path.
                                maxLength: 4096
                                type: string
                            type: object
                            x-kubernetes-validations:
                            - message: at most one of pathExact, pathPrefix and pathRegex may be set
                              rule: '(has(self.pathExact) ? 1 : 0) + (has(self.pathPrefix) ? 1 : 0) + (has(self.pathRegex) ? 1 : 0) <= 1'
                          jwt:
                            description: JWT requirement for matching requests.
                            properties:
                              providers:
                                description: Accepted JWT providers.
                                items:
                                  description: A JWT provider.
                                  properties:
                                    name:
                                      description: Name of a JWTProvider resource or of a `jwt-provider` config entry.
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
                      - message: 'is not supported: resources cannot name sameness groups or partitions, and a Registration has no namespace'
                        rule: self == ''
                  required:
                  - name
                  type: object
                  x-kubernetes-validations:
                  - message: exactly one of action and permissions must be set
                    rule: has(self.action) != (has(self.permissions) && size(self.permissions) > 0)
                  - message: the namespace * needs the name *
                    rule: '!has(self.__namespace__) || self.__namespace__ != ''*'' || self.name == ''*'''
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
              emergencyDenies:
                description: Sources that `lictor intention create -deny` has denied, whatever this object says.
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
