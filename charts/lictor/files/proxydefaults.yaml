# Generated: cargo run -p lictor-operator --bin crdgen
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: proxydefaults.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: ProxyDefaults
    listKind: ProxyDefaultsList
    plural: proxydefaults
    shortNames:
    - proxy-defaults
    singular: proxydefaults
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
        description: Default settings for all proxies. ServiceDefaults override them. The only object of this kind must be named `global`.
        properties:
          spec:
            description: Default settings for all proxies. ServiceDefaults override them. The only object of this kind must be named `global`.
            properties:
              accessLogs:
                description: Access log settings.
                properties:
                  disableListenerLogs:
                    description: Whether to omit connections that did not match a service.
                    type: boolean
                  enabled:
                    description: Whether sidecars log every HTTP request.
                    type: boolean
                  jsonFormat:
                    description: Template for log lines in JSON format.
                    maxLength: 4096
                    type: string
                  path:
                    description: Path of the log file, if `type` is `file`.
                    maxLength: 4096
                    type: string
                  textFormat:
                    description: Template for log lines in text format.
                    maxLength: 4096
                    type: string
                  type:
                    description: 'Log destination: `stdout`, `stderr` or `file`.'
                    enum:
                    - ''
                    - file
                    - stderr
                    - stdout
                    type: string
                type: object
              config:
                description: Free-form proxy settings. The `protocol` key sets the default protocol of services.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              envoyExtensions:
                description: Envoy extensions to apply.
                items:
                  description: An Envoy extension.
                  properties:
                    arguments:
                      description: Extension-specific settings.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    name:
                      description: Name of the extension.
                      maxLength: 4096
                      type: string
                    required:
                      description: Whether the proxy must fail if the extension cannot be applied.
                      type: boolean
                  type: object
                maxItems: 64
                type: array
              expose:
                description: HTTP paths to expose without mTLS.
                properties:
                  checks:
                    description: Whether to expose the paths of the service's HTTP and gRPC checks.
                    type: boolean
                  paths:
                    description: Additional paths to expose.
                    items:
                      description: An HTTP path to expose without mTLS.
                      properties:
                        listenerPort:
                          description: Port on which the proxy serves the path.
                          maximum: 65535
                          minimum: 0
                          type: integer
                        localPathPort:
                          description: The application's port.
                          maximum: 65535
                          minimum: 0
                          type: integer
                        path:
                          description: The path, starting with a slash.
                          maxLength: 4096
                          pattern: ^(/.*)?$
                          type: string
                        protocol:
                          description: 'Protocol of the listener: `http` or `http2`.'
                          enum:
                          - ''
                          - http
                          - http2
                          type: string
                      type: object
                    maxItems: 64
                    type: array
                type: object
              failoverPolicy:
                description: Consul Enterprise only. The servers reject this field.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              meshGateway:
                description: Use of mesh gateways for connections to other datacenters.
                properties:
                  mode:
                    description: 'Gateway mode: `none`, `local` or `remote`.'
                    enum:
                    - ''
                    - none
                    - local
                    - remote
                    type: string
                type: object
              mode:
                description: Proxy mode. In `transparent` mode, connections are redirected to the proxy.
                enum:
                - ''
                - transparent
                - direct
                type: string
              mutualTLSMode:
                description: mTLS mode. `permissive` also accepts connections without mTLS.
                enum:
                - ''
                - strict
                - permissive
                type: string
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
              transparentProxy:
                description: Transparent proxy settings.
                properties:
                  dialedDirectly:
                    description: Whether clients may connect to an instance's own IP address. Pods do not need this.
                    type: boolean
                  outboundListenerPort:
                    description: Port to which outbound connections are redirected.
                    maximum: 65535
                    minimum: 0
                    type: integer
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
        x-kubernetes-validations:
        - message: there is one ProxyDefaults for the whole mesh, called global
          rule: self.metadata.name == 'global'
    served: true
    storage: true
    subresources:
      status: {}
