# Servers that run elsewhere, on OpenShift; texts in place of YAML.
global:
  enabled: false
  openshift: {enabled: true}
externalServers:
  enabled: true
  hosts: [mesh.example, "2001:db8::1"]
  k8sAuthMethodHost: https://kubernetes.example:6443
  tlsServerName: mesh.example
  caCert: |
    -----BEGIN CERTIFICATE-----
    -----END CERTIFICATE-----
connectInject:
  transparentProxy: {defaultEnabled: false}
  annotations: |
    "example.com/a": b
  nodeSelector: |
    kubernetes.io/os: linux
  affinity: |
    nodeAffinity: {}
  tolerations: ""
crds:
  install: false
tests:
  enabled: false
