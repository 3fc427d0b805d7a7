apiVersion: v1
kind: ServiceAccount
metadata: {name: invoices}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: auditor}
---
apiVersion: v1
kind: Service
metadata: {name: invoices}
spec:
  selector: {app: invoices}
  ports:
    - {name: tls, port: 8443}
    - {name: http-admin, port: 9090, appProtocol: http}
    - {name: http, port: 80, targetPort: 8080, appProtocol: http}
---
apiVersion: consul.hashicorp.com/v1alpha1
kind: ServiceDefaults
metadata: {name: invoices}
spec: {protocol: http}
---
apiVersion: consul.hashicorp.com/v1alpha1
kind: ServiceIntentions
metadata: {name: invoices}
spec:
  destination: {name: invoices}
  sources: [{name: auditor, permissions: [{action: allow, http: {pathExact: /cgi-bin/who}}]}]
---
apiVersion: consul.hashicorp.com/v1alpha1
kind: ServiceRouter
metadata: {name: invoices}
spec:
  routes: [{match: {http: {pathExact: /who}}, destination: {prefixRewrite: /cgi-bin/who}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: invoices}
spec:
  selector: {matchLabels: {app: invoices}}
  template:
    metadata:
      labels: {app: invoices}
      annotations: {lictor.dev/hook-sources: node}
    spec:
      serviceAccountName: invoices
      terminationGracePeriodSeconds: 5
      volumes: [{name: tmp, emptyDir: {}}]
      initContainers:
        - name: tls
          image: localhost/lictor-test-tools:1
          restartPolicy: Always
          command: [sh, -c]
          args:
            - |
              trap 'exit 0' TERM; cd /tmp
              openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=tls -config /dev/null -keyout key -out cert
              openssl s_server -quiet -www -accept 8443 -key key -cert cert & wait
          startupProbe: {httpGet: {scheme: HTTPS, port: 8443}, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 60}
          volumeMounts: [{name: tmp, mountPath: /tmp}]
      containers:
        - name: app
          image: localhost/lictor-test-tools:1
          command: [sh, -c]
          # Each server responds with its port and the caller's service name. The hook writes to the container's log.
          args:
            - |
              trap 'exit 0' TERM
              for port in 8080 9090; do
                mkdir -p /tmp/$port/cgi-bin; cd /tmp/$port/cgi-bin
                printf '#!/bin/sh\necho; echo %s ${HTTP_X_FORWARDED_CLIENT_CERT##*/}\n' $port > who
                printf '#!/bin/sh\necho drained > /proc/1/fd/1; echo\n' > drain
                chmod +x who drain; httpd -p $port -h /tmp/$port
              done
              echo started; sleep 86400 & wait
          readinessProbe: {httpGet: {path: "/cgi-bin/who?checks=db,cache", port: 8080}, periodSeconds: 1, timeoutSeconds: 5}
          lifecycle: {preStop: {httpGet: {path: /cgi-bin/drain, port: 9090}}}
          volumeMounts: [{name: tmp, mountPath: /tmp}]
---
apiVersion: v1
kind: List
items:
  - &pod
    apiVersion: v1
    kind: Pod
    metadata:
      name: auditor
      labels: {app: auditor}
      annotations:
        lictor.dev/connect-service-upstreams: "invoices:5000"
        lictor.dev/transparent-proxy-exclude-inbound-ports: "7000"
    spec: &spec
      serviceAccountName: auditor
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: localhost/lictor-test-tools:1
          command: [sh, -c, "trap 'exit 0' TERM; httpd -p 8080; sleep 86400 & wait"]
  - <<: *pod
    metadata: {name: unnamed, labels: {app: unnamed}}
    spec: {<<: *spec, serviceAccountName: default}
