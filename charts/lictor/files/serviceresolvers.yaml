# Generated: cargo run -p lictor-operator --bin crdgen
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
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
        description: Defines which instances receive the traffic for the service that has this object's name.
        properties:
          spec:
            description: Defines which instances receive the traffic for the service that has this object's name.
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
                      description: Kubernetes namespace of the service, or `default` for an unqualified name. With qualified names, it defaults to the namespace of this object.
                      maxLength: 63
                      pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                      type: string
                    policy:
                      description: Consul Enterprise only. The servers reject this field.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    samenessGroup:
                      description: 'Sameness group. Not supported: must be empty.'
                      maxLength: 253
                      type: string
                      x-kubernetes-validations:
                      - message: 'is not supported: resources cannot name sameness groups or partitions, and a Registration has no namespace'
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
                          peer:
                            description: Cluster peer that has the service. `namespace` then refers to the peer's namespace, and has no default.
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
                description: Failover targets to use when no instance is healthy. Keys are subset names, or `*` for all subsets.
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
                          description: Settings of the cookie that is generated if the request has none.
                          properties:
                            path:
                              description: Path attribute of the cookie.
                              maxLength: 4096
                              type: string
                            session:
                              description: Whether to generate a session cookie, which has no expiry time.
                              type: boolean
                            ttl:
                              description: Lifetime of the cookie.
                              maxLength: 32
                              pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                              type: string
                          type: object
                        field:
                          description: 'Part of the request to hash: `header`, `cookie` or `query_parameter`.'
                          enum:
                          - ''
                          - header
                          - cookie
                          - query_parameter
                          type: string
                        fieldValue:
                          description: Name of the header, cookie or query parameter.
                          maxLength: 4096
                          type: string
                        sourceIP:
                          description: Whether to hash the client's IP address instead of a request field.
                          type: boolean
                        terminal:
                          description: Whether to skip the remaining hash policies if this policy produces a hash.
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
                    - ''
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
                description: Preference for instances in the caller's own zone and region.
                properties:
                  mode:
                    description: '`failover` uses more distant instances only if no nearer one is healthy. `none` ignores zones and regions.'
                    enum:
                    - ''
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
                  peer:
                    description: Cluster peer that has the service. `namespace` then refers to the peer's namespace, and has no default.
                    maxLength: 63
                    pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                    type: string
                  samenessGroup:
                    description: 'Sameness group. Not supported: must be empty.'
                    maxLength: 253
                    type: string
                    x-kubernetes-validations:
                    - message: 'is not supported: resources cannot name sameness groups or partitions, and a Registration has no namespace'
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
                      description: Filter expression that selects the instances, in the syntax of Consul's HTTP API.
                      maxLength: 4096
                      type: string
                    onlyPassing:
                      description: Whether to exclude instances with a check in the `warning` state.
                      type: boolean
                  type: object
                description: Named subsets of the service's instances.
                maxProperties: 64
                type: object
            type: object
            x-kubernetes-validations:
            - message: redirect and failover exclude each other
              rule: '!has(self.redirect) || !has(self.failover) || size(self.failover) == 0'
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
