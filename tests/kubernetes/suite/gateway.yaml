# A Gateway and the routes to the mesh service `kiosk`. The suite adds the pod and the Secret.
apiVersion: v1
kind: ServiceAccount
metadata: {name: kiosk}
---
apiVersion: v1
kind: Service
metadata: {name: kiosk}
spec: {selector: {app: kiosk}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  gatewayClassName: consul
  listeners:
    - {name: https, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: edge}]}}
    - {name: tcp, protocol: TCP, port: 9000}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: kiosk}
spec:
  parentRefs: [{name: edge, sectionName: https}]
  hostnames: [kiosk.example.test]
  rules: [{backendRefs: [{name: kiosk, port: 80}]}]
---
# These two routes get no requests. They exercise the operator's permissions on their statuses.
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: kiosk-grpc}
spec:
  parentRefs: [{name: edge, sectionName: https}]
  hostnames: [grpc.example.test]
  rules: [{backendRefs: [{name: kiosk, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata: {name: kiosk-tcp}
spec:
  parentRefs: [{name: edge, sectionName: tcp}]
  rules: [{backendRefs: [{name: kiosk, port: 80}]}]
