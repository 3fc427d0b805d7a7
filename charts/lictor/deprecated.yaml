# Deprecated values. They keep working, and the release notes name the ones in use.
#
#   use      the replacement key
#   default  if present, the value is copied to `use`, unless `use` already differs from this default.
#            The templates read rows without it directly.
#   schema   JSON Schema of the value

global.image.registry: {use: global.imageRegistry, default: localhost, schema: {type: string, minLength: 1}}
global.image.tag: {use: global.imageTag, default: "", schema: {type: string}}
global.image.pullPolicy: {use: global.imagePullPolicy, default: "", schema: {enum: [Always, IfNotPresent, Never]}}
global.image.pullSecrets: {use: global.imagePullSecrets, default: [], schema: {$ref: "#/definitions/pullSecrets"}}
server.networkPolicy: {use: server.networkPolicy.enabled, default: false, schema: {type: boolean}}
server.storage.size: {use: server.storage, default: 1Gi, schema: {$ref: "#/definitions/quantity"}}
server.storage.storageClass: {use: server.storageClass, default: "", schema: {type: string}}
server.storage.whenDeleted:
  use: server.persistentVolumeClaimRetentionPolicy.whenDeleted
  default: Retain
  schema: {enum: [Delete, Retain]}
operator.replicas: {use: connectInject.replicas, default: 2, schema: {type: integer, minimum: 1}}
operator.resources:
  use: connectInject.resources
  default: {requests: {cpu: 20m, memory: 32Mi}, limits: {memory: 256Mi}}
  schema: {$ref: "#/definitions/resources"}
connectInject.excludedNamespaces:
  use: connectInject.k8sDenyNamespaces
  schema: {type: array, items: {$ref: "#/definitions/namespace"}}
# A Secret with ca.pem, server.pem, server-key.pem and gossip.json, in place of the one that the operator creates.
server.keysSecret:
  use: global.tls.caCert, server.serverCert and global.gossipEncryption
  schema: {type: string, maxLength: 253, pattern: "^([a-z0-9]([-a-z0-9.]*[a-z0-9])?)?$"}
# Audience of the ServiceAccount tokens that sidecars and the operator present to the servers.
connectInject.audience: {use: the default audience, schema: {type: string, minLength: 1}}
# Names from other versions of Consul's chart.
global.bootstrapACLs: {use: global.acls.manageSystemACLs, default: null, schema: {type: [boolean, "null"]}}
global.dualStack.defaultEnabled: {use: global.dualStack.enabled, default: false, schema: {type: [boolean, "null"]}}
fullnameOverride: {use: global.name, default: "", schema: {$ref: "#/definitions/name"}}
connectInject.apiGateway: {use: gatewayAPI, schema: {$ref: "#/definitions/consulGateway"}}
apiGateway: {use: gatewayAPI, schema: {$ref: "#/definitions/consulGateway"}}
