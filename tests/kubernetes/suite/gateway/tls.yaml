# Routes to two nginx servers that accept only TLS. The suite adds their pods, the Secret and the CA.
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: outside}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: inside}}
  - apiVersion: v1
    kind: Service
    metadata: {name: outside}
    spec: {selector: {app: outside}, ports: [{name: https, port: 443, targetPort: 8080}]}
  - apiVersion: v1
    kind: Service
    metadata: {name: inside}
    spec: {selector: {app: inside}, ports: [{name: https, port: 443, targetPort: 8080, appProtocol: https}]}
  - apiVersion: consul.hashicorp.com/v1alpha1
    kind: ServiceIntentions
    metadata: {name: inside}
    spec: {destination: {name: inside}, sources: [{name: kiosk-gateway, action: allow}]}
  - apiVersion: gateway.networking.k8s.io/v1
    kind: BackendTLSPolicy
    metadata: {name: nginx}
    spec:
      targetRefs: [{group: "", kind: Service, name: outside}, {group: "", kind: Service, name: inside}]
      validation:
        hostname: nginx.test
        caCertificateRefs: [{group: "", kind: ConfigMap, name: nginx}]
  - apiVersion: gateway.networking.k8s.io/v1
    kind: HTTPRoute
    metadata: {name: nginx}
    spec:
      parentRefs: [{name: kiosk}]
      rules:
        - matches: [{path: {value: /outside}}]
          filters: [{type: RequestMirror, requestMirror: {backendRef: {name: inside, port: 443}}}]
          backendRefs: [{name: outside, port: 443}]
        - {matches: [{path: {value: /inside}}], backendRefs: [{name: inside, port: 443}]}
  - apiVersion: gateway.networking.k8s.io/v1
    kind: ListenerSet
    metadata: {name: nginx}
    spec:
      parentRef: {name: kiosk}
      listeners: [{name: tls, protocol: TLS, port: 8443, tls: {mode: Passthrough}}]
  - apiVersion: gateway.networking.k8s.io/v1
    kind: TLSRoute
    metadata: {name: nginx}
    spec:
      parentRefs: [{kind: ListenerSet, name: nginx}]
      hostnames: [direct.test]
      rules: [{backendRefs: [{name: inside, port: 443}]}]
