# Generated: cargo run -p lictor-operator --bin crdgen
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: exportedservices.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: ExportedServices
    listKind: ExportedServicesList
    plural: exportedservices
    shortNames:
    - exported-services
    singular: exportedservices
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
        description: Makes services available to peers. The exports of all objects add up.
        properties:
          spec:
            description: Makes services available to peers. The exports of all objects add up.
            properties:
              services:
                description: The exported services. Only an administrators' namespace can export those of other namespaces.
                items:
                  description: A service and the peers that may use it.
                  properties:
                    consumers:
                      description: The peers that may use the service.
                      items:
                        description: A peer that may use an exported service.
                        properties:
                          partition:
                            description: Consul admin partition. Only `default` is supported.
                            maxLength: 253
                            type: string
                            x-kubernetes-validations:
                            - message: 'is not supported: resources cannot name sameness groups or partitions, and a Registration has no namespace'
                              rule: self in ['', 'default']
                          peer:
                            description: Name of the peer.
                            maxLength: 63
                            pattern: ^[a-z0-9]([a-z0-9-]*[a-z0-9])?$
                            type: string
                          samenessGroup:
                            description: 'Sameness group. Not supported: must be empty.'
                            maxLength: 253
                            type: string
                            x-kubernetes-validations:
                            - message: 'is not supported: resources cannot name sameness groups or partitions, and a Registration has no namespace'
                              rule: self == ''
                        required:
                        - peer
                        type: object
                      maxItems: 64
                      minItems: 1
                      type: array
                    name:
                      description: Name of the service, or `*` for all services of the mesh.
                      maxLength: 128
                      pattern: ^(\*|[A-Za-z0-9._-]+)$
                      type: string
                    namespace:
                      description: Kubernetes namespace of the service, or `default` for an unqualified name. With qualified names, it defaults to the namespace of this object.
                      maxLength: 63
                      pattern: ^([*]|[a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                      type: string
                  required:
                  - name
                  - consumers
                  type: object
                maxItems: 512
                type: array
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
