# Generated: cargo run -p lictor-operator --bin crdgen
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: jwtproviders.consul.hashicorp.com
spec:
  group: consul.hashicorp.com
  names:
    categories:
    - lictor
    kind: JWTProvider
    listKind: JWTProviderList
    plural: jwtproviders
    shortNames:
    - jwt-provider
    singular: jwtprovider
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
        description: An issuer of JSON Web Tokens. Intentions refer to it by this object's name.
        properties:
          spec:
            description: An issuer of JSON Web Tokens. Intentions refer to it by this object's name.
            properties:
              audiences:
                description: Accepted values of the `aud` claim. If empty, the claim is not checked.
                items:
                  maxLength: 4096
                  type: string
                maxItems: 64
                type: array
              cacheConfig:
                description: Cache of verified tokens.
                properties:
                  size:
                    description: Maximum number of cached tokens.
                    minimum: 0
                    type: integer
                type: object
              clockSkewSeconds:
                description: Tolerance for the `exp` and `nbf` claims, in seconds. Defaults to 30.
                minimum: 0
                type: integer
              forwarding:
                description: Header that passes the claims of a verified token to the application.
                properties:
                  headerName:
                    description: Header name. The value is the token's payload, encoded in base64url.
                    maxLength: 4096
                    type: string
                  padForwardPayloadHeader:
                    description: Whether the value has base64 padding.
                    type: boolean
                required:
                - headerName
                type: object
              issuer:
                description: Required value of the `iss` claim.
                maxLength: 4096
                type: string
              jsonWebKeySet:
                description: Source of the keys that verify tokens.
                properties:
                  local:
                    description: A key set given inline or as a file.
                    properties:
                      filename:
                        description: Path of the key set in the sidecar's file system.
                        maxLength: 4096
                        type: string
                      jwks:
                        description: The key set, encoded in base64.
                        maxLength: 262144
                        type: string
                    type: object
                  remote:
                    description: A key set that sidecars download.
                    properties:
                      cacheDuration:
                        description: Time after which the key set is downloaded again.
                        maxLength: 32
                        pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                        type: string
                      fetchAsynchronously:
                        description: Whether to download the key set before a request needs it.
                        type: boolean
                      jwksCluster:
                        description: Connection settings for the key set server.
                        properties:
                          connectTimeout:
                            description: Timeout for connecting to the server.
                            maxLength: 32
                            pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                            type: string
                          discoveryType:
                            description: Envoy's method of resolving the server's name. Sidecars do not apply it.
                            enum:
                            - ''
                            - STRICT_DNS
                            - STATIC
                            - LOGICAL_DNS
                            - EDS
                            - ORIGINAL_DST
                            type: string
                          tlsCertificates:
                            description: The CA that verifies the server.
                            properties:
                              caCertificateProviderInstance:
                                description: 'A certificate provider plugin of Envoy. Not supported: use `trustedCA`.'
                                properties:
                                  certificateName:
                                    description: Name of the certificate.
                                    maxLength: 4096
                                    type: string
                                  instanceName:
                                    description: Name of the plugin instance.
                                    maxLength: 4096
                                    type: string
                                type: object
                              trustedCA:
                                description: Source of the CA certificate.
                                properties:
                                  environmentVariable:
                                    description: Name of the sidecar's environment variable that holds the PEM text.
                                    maxLength: 4096
                                    type: string
                                  filename:
                                    description: Path of a PEM file in the sidecar's file system.
                                    maxLength: 4096
                                    type: string
                                  inlineBytes:
                                    description: The PEM text, encoded in base64.
                                    maxLength: 262144
                                    type: string
                                  inlineString:
                                    description: The PEM text.
                                    maxLength: 262144
                                    type: string
                                type: object
                            type: object
                        type: object
                      requestTimeoutMs:
                        description: Timeout of a download, in milliseconds.
                        minimum: 0
                        type: integer
                      retryPolicy:
                        description: Retries of a failed download.
                        properties:
                          numRetries:
                            description: Maximum number of retries.
                            minimum: 0
                            type: integer
                          retryPolicyBackOff:
                            description: Exponential backoff between retries.
                            properties:
                              baseInterval:
                                description: Delay before the first retry.
                                maxLength: 32
                                pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                                type: string
                              maxInterval:
                                description: Maximum delay between retries.
                                maxLength: 32
                                pattern: ^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$
                                type: string
                            type: object
                        type: object
                      uri:
                        description: The `http://` or `https://` URL of the key set.
                        maxLength: 4096
                        type: string
                      useSNI:
                        description: Has no effect, because sidecars always send the server's host name in the TLS handshake.
                        type: boolean
                    required:
                    - uri
                    type: object
                type: object
                x-kubernetes-validations:
                - message: exactly one of local and remote must be set
                  rule: has(self.local) != has(self.remote)
              locations:
                description: 'Parts of a request that can carry the token. Defaults to the header `Authorization: Bearer` and the query parameter `access_token`.'
                items:
                  description: A part of a request that can carry the token.
                  properties:
                    cookie:
                      description: A cookie that carries the token.
                      properties:
                        name:
                          description: Name of the query parameter or cookie.
                          maxLength: 4096
                          type: string
                      required:
                      - name
                      type: object
                    header:
                      description: A header that carries the token.
                      properties:
                        forward:
                          description: Whether the application receives the header.
                          type: boolean
                        name:
                          description: Header name.
                          maxLength: 4096
                          type: string
                        valuePrefix:
                          description: Text before the token, such as `Bearer `.
                          maxLength: 4096
                          type: string
                      required:
                      - name
                      type: object
                    queryParam:
                      description: A query parameter that carries the token.
                      properties:
                        name:
                          description: Name of the query parameter or cookie.
                          maxLength: 4096
                          type: string
                      required:
                      - name
                      type: object
                  type: object
                  x-kubernetes-validations:
                  - message: exactly one of header, queryParam and cookie must be set
                    rule: '(has(self.header) ? 1 : 0) + (has(self.queryParam) ? 1 : 0) + (has(self.cookie) ? 1 : 0) == 1'
                maxItems: 64
                type: array
            required:
            - jsonWebKeySet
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
