# Generated: cargo run -p lictor-operator --bin crdgen
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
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
        description: Links services outside the mesh to the terminating gateway that has this object's name.
        properties:
          spec:
            description: Links services outside the mesh to the terminating gateway that has this object's name.
            properties:
              deployment:
                description: Not applied. The chart value `terminatingGateways` defines the gateway's pods.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              services:
                description: The linked services. The gateway gets a mesh certificate for each of them.
                items:
                  description: A service outside the mesh.
                  properties:
                    caFile:
                      description: Path of the CA certificates in the gateway's pod. If set, the gateway connects with TLS.
                      maxLength: 4096
                      type: string
                    certFile:
                      description: Path of the gateway's client certificate. It requires `caFile` and `keyFile`.
                      maxLength: 4096
                      type: string
                    disableAutoHostRewrite:
                      description: Whether to keep the caller's `Host` header instead of using the service's host name.
                      type: boolean
                    keyFile:
                      description: Path of the private key for `certFile`.
                      maxLength: 4096
                      type: string
                    name:
                      description: Name of the service, or `*` for all services outside the mesh.
                      maxLength: 4096
                      type: string
                    namespace:
                      description: Kubernetes namespace of the service, or `default` for an unqualified name.
                      maxLength: 63
                      pattern: ^([*]|[a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                      type: string
                    secretRef:
                      description: Not applied. Mount the Secret with the chart value `extraVolumes` of the gateway.
                      properties:
                        name:
                          description: Name of the Secret.
                          maxLength: 4096
                          type: string
                      type: object
                    sni:
                      description: Server name that the gateway sends and verifies. It requires `caFile`.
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
