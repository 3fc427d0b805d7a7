# Generated: cargo run -p lictor-operator --bin crdgen
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: peeringdialers.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: PeeringDialer
    listKind: PeeringDialerList
    plural: peeringdialers
    shortNames:
    - peering-dialer
    singular: peeringdialer
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Whether the servers have the peering that the object describes
      jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - description: State of the peering
      jsonPath: .status.state
      name: State
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: Why the peering is not ready
      jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Problem
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Connects to the peer of this name with the peer's token.
        properties:
          spec:
            description: Connects to the peer of this name with the peer's token.
            properties:
              peer:
                description: The other cluster.
                properties:
                  secret:
                    description: The Secret with the peering token, in the namespace of this object.
                    properties:
                      backend:
                        description: Only `kubernetes` is supported.
                        enum:
                        - kubernetes
                        type: string
                      key:
                        description: Key of the token in the Secret.
                        maxLength: 253
                        pattern: ^[-._a-zA-Z0-9]+$
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                        type: string
                    required:
                    - name
                    - key
                    type: object
                required:
                - secret
                type: object
            required:
            - peer
            type: object
          status:
            description: Status of the object and its peering.
            properties:
              conditions:
                description: '`Synced` reports whether the servers have the object''s token. `Ready` reports whether the peering is active and has no problem.'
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
              state:
                description: '`PENDING`, `ESTABLISHING`, `ACTIVE`, `FAILING` or `TERMINATED`. `NONE` if the object has no peering, and `UNKNOWN` if the operator cannot read it.'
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
