# Generated: cargo run -p lictor-operator --bin crdgen
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshes.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: Mesh
    listKind: MeshList
    plural: meshes
    singular: mesh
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
        description: Mesh-wide settings. The only object of this kind must be named `mesh`.
        properties:
          spec:
            description: Mesh-wide settings. The only object of this kind must be named `mesh`.
            properties:
              allowEnablingPermissiveMutualTLS:
                description: Whether services may set `mutualTLSMode` to `permissive`.
                type: boolean
              http:
                description: HTTP settings for proxies.
                properties:
                  incoming:
                    description: Settings for inbound HTTP requests.
                    properties:
                      requestNormalization:
                        description: Normalization of request paths and headers before they are matched.
                        properties:
                          headersWithUnderscoresAction:
                            description: Action for a header name that contains underscores.
                            enum:
                            - ''
                            - ALLOW
                            - REJECT_REQUEST
                            - DROP_HEADER
                            type: string
                          insecureDisablePathNormalization:
                            description: Whether to disable path normalization.
                            type: boolean
                          mergeSlashes:
                            description: Whether to merge consecutive slashes in the path.
                            type: boolean
                          pathWithEscapedSlashesAction:
                            description: Action for a path that contains escaped slashes.
                            enum:
                            - ''
                            - IMPLEMENTATION_SPECIFIC_DEFAULT
                            - KEEP_UNCHANGED
                            - REJECT_REQUEST
                            - UNESCAPE_AND_REDIRECT
                            - UNESCAPE_AND_FORWARD
                            type: string
                        type: object
                    type: object
                  sanitizeXForwardedClientCert:
                    description: Whether to remove the `X-Forwarded-Client-Cert` header from requests.
                    type: boolean
                type: object
              peering:
                description: Cluster peering settings.
                properties:
                  peerThroughMeshGateways:
                    description: Whether peering traffic goes through mesh gateways.
                    type: boolean
                type: object
              tls:
                description: TLS settings for proxies.
                properties:
                  incoming:
                    description: TLS settings for inbound connections.
                    properties:
                      cipherSuites:
                        description: Allowed cipher suites.
                        items:
                          maxLength: 4096
                          type: string
                        maxItems: 64
                        type: array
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
                  outgoing:
                    description: TLS settings for outbound connections.
                    properties:
                      cipherSuites:
                        description: Allowed cipher suites.
                        items:
                          maxLength: 4096
                          type: string
                        maxItems: 64
                        type: array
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
              transparentProxy:
                description: Mesh-wide transparent proxy settings.
                properties:
                  meshDestinationsOnly:
                    description: Whether transparent proxies block traffic to destinations outside the mesh.
                    type: boolean
                type: object
              validateClusters:
                description: Whether Envoy rejects routes that refer to unknown clusters.
                type: boolean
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
        x-kubernetes-validations:
        - message: there is one Mesh for the whole mesh, called mesh
          rule: self.metadata.name == 'mesh'
    served: true
    storage: true
    subresources:
      status: {}
