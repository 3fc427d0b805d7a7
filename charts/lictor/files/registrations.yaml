# Generated: cargo run -p lictor-operator --bin crdgen
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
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
            description: Registers a service that runs outside the cluster in the catalog.
            properties:
              address:
                description: IP address or host name of the node.
                maxLength: 253
                minLength: 1
                type: string
              check:
                description: Health check of the instance. An external tool, such as Consul ESM, runs the check and updates its status in the catalog.
                properties:
                  checkId:
                    description: Check ID, unique on the node. Defaults to the check name.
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
                        description: Time in the critical state after which the instance is deregistered.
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
                        description: Whether to skip verification of the server's TLS certificate.
                        type: boolean
                      udp:
                        description: Address (`host:port`) of a UDP check.
                        maxLength: 4096
                        type: string
                    type: object
                  exposedPort:
                    description: Port on which the check's path is exposed without mTLS.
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
                    - message: 'is not supported: resources cannot name sameness groups or partitions, and a Registration has no namespace'
                      rule: self in ['', 'default']
                  node:
                    description: Ignored. The check always belongs to this Registration's node.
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
                    - message: 'is not supported: resources cannot name sameness groups or partitions, and a Registration has no namespace'
                      rule: self in ['', 'default']
                  serviceId:
                    description: Ignored. The check always belongs to this Registration's instance.
                    maxLength: 4096
                    type: string
                  serviceName:
                    description: Ignored. The check always belongs to this Registration's instance.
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
                description: Name of the node. Use a name that only Registration objects use.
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
                - message: 'is not supported: resources cannot name sameness groups or partitions, and a Registration has no namespace'
                  rule: self in ['', 'default']
              service:
                description: The service instance to register.
                properties:
                  address:
                    description: Address of the instance. Defaults to the node's address.
                    maxLength: 4096
                    type: string
                  enableTagOverride:
                    description: Whether other clients may change the instance's tags in the catalog.
                    type: boolean
                  id:
                    description: Instance ID, unique on the node. Defaults to the service name.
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
                    - message: 'is not supported: resources cannot name sameness groups or partitions, and a Registration has no namespace'
                      rule: self in ['', 'default']
                  partition:
                    description: Consul admin partition. Only `default` is supported.
                    maxLength: 253
                    type: string
                    x-kubernetes-validations:
                    - message: 'is not supported: resources cannot name sameness groups or partitions, and a Registration has no namespace'
                      rule: self in ['', 'default']
                  port:
                    description: Port of the instance.
                    maximum: 65535
                    minimum: 0
                    type: integer
                  socketPath:
                    description: Path of a Unix socket to use instead of the address and port.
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
                description: Ignored. The most recently applied Registration defines the node.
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
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
