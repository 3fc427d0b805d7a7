# Generated: cargo run -p lictor-operator --bin crdgen
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: servicerouters.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: ServiceRouter
    listKind: ServiceRouterList
    plural: servicerouters
    shortNames:
    - service-router
    singular: servicerouter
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
        description: Routes HTTP requests for the service that has this object's name.
        properties:
          spec:
            description: Routes HTTP requests for the service that has this object's name.
            properties:
              routes:
                description: Routes, in order. The first match applies.
                items:
                  description: A route.
                  properties:
                    destination:
                      description: Destination of matching requests.
                      properties:
                        idleTimeout:
                          description: Idle timeout.
                          maxLength: 32
                          pattern: ^(0|-?([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                          type: string
                        namespace:
                          description: Kubernetes namespace of the service, or `default` for an unqualified name. With qualified names, it defaults to the namespace of this object.
                          maxLength: 63
                          pattern: ^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$
                          type: string
                        numRetries:
                          description: Maximum number of retries.
                          minimum: 0
                          type: integer
                        partition:
                          description: Consul admin partition. Only `default` is supported.
                          maxLength: 253
                          type: string
                          x-kubernetes-validations:
                          - message: 'is not supported: resources cannot name sameness groups or partitions, and a Registration has no namespace'
                            rule: self in ['', 'default']
                        prefixRewrite:
                          description: Replacement for the matched path or path prefix.
                          maxLength: 4096
                          type: string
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
                        requestTimeout:
                          description: Timeout for a request.
                          maxLength: 32
                          pattern: ^(0|-?([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                          type: string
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
                        retryOn:
                          description: Failure conditions that cause a retry.
                          items:
                            maxLength: 4096
                            type: string
                          maxItems: 64
                          type: array
                        retryOnConnectFailure:
                          description: Whether to retry after a connection failure.
                          type: boolean
                        retryOnStatusCodes:
                          description: HTTP status codes that cause a retry.
                          items:
                            minimum: 0
                            type: integer
                          maxItems: 64
                          type: array
                        service:
                          description: Name of the destination service. Defaults to this service.
                          maxLength: 4096
                          type: string
                        serviceSubset:
                          description: Subset of the destination service.
                          maxLength: 4096
                          type: string
                      type: object
                    match:
                      description: Criteria that a request must match. If unset, all requests match.
                      properties:
                        http:
                          description: HTTP criteria.
                          properties:
                            caseInsensitive:
                              description: Whether path matching is case-insensitive.
                              type: boolean
                            header:
                              description: Header criteria. All of them must match.
                              items:
                                description: Criteria for one header.
                                properties:
                                  exact:
                                    description: Exact value to match.
                                    maxLength: 4096
                                    type: string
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
                            queryParam:
                              description: Query parameter criteria. All of them must match.
                              items:
                                description: Criteria for one query parameter.
                                properties:
                                  exact:
                                    description: Exact value to match.
                                    maxLength: 4096
                                    type: string
                                  name:
                                    description: Parameter name.
                                    maxLength: 4096
                                    type: string
                                  present:
                                    description: Matches if the parameter is present, with any value.
                                    type: boolean
                                  regex:
                                    description: Regular expression that must match the whole value.
                                    maxLength: 4096
                                    type: string
                                required:
                                - name
                                type: object
                              maxItems: 64
                              type: array
                          type: object
                          x-kubernetes-validations:
                          - message: at most one of pathExact, pathPrefix and pathRegex may be set
                            rule: '(has(self.pathExact) ? 1 : 0) + (has(self.pathPrefix) ? 1 : 0) + (has(self.pathRegex) ? 1 : 0) <= 1'
                      type: object
                  type: object
                  x-kubernetes-validations:
                  - message: destination.prefixRewrite needs match.http.pathExact or match.http.pathPrefix
                    rule: '!has(self.destination) || !has(self.destination.prefixRewrite) || (has(self.match) && has(self.match.http) && (has(self.match.http.pathExact) || has(self.match.http.pathPrefix)))'
                maxItems: 256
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
