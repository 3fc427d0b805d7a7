# Generated: cargo run -p lictor-operator --bin crdgen
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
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
        description: Splits the requests for the service that has this object's name across services or subsets.
        properties:
          spec:
            description: Splits the requests for the service that has this object's name across services or subsets.
            properties:
              splits:
                description: The splits. Their weights must add up to 100.
                items:
                  description: A share of the requests.
                  properties:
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
                      description: Name of the destination service. Defaults to this service.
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
                  rule: 'self.map(one, has(one.weight) ? one.weight : 0.0).sum() > 99.995 && self.map(one, has(one.weight) ? one.weight : 0.0).sum() < 100.005'
            required:
            - splits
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
