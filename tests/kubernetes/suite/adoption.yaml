# An application without the mesh: `visitor` calls `web`, which calls `api`. The suite replaces TOOLS_IMAGE.
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: api}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: web}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: batch}}
  - {apiVersion: v1, kind: Service, metadata: {name: api}, spec: {selector: {app: api}, ports: &ports [{port: 80, targetPort: 8080}]}}
  - {apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: *ports}}
  - apiVersion: apps/v1
    kind: Deployment
    metadata: {name: api}
    spec:
      replicas: 2
      selector: {matchLabels: {app: api}}
      template:
        metadata: {labels: {app: api}}
        spec: &server
          serviceAccountName: api
          terminationGracePeriodSeconds: 10
          containers:
            - name: app
              image: TOOLS_IMAGE
              imagePullPolicy: IfNotPresent
              resources: {requests: {cpu: 20m}}
              ports: [{containerPort: 8080}]
              command:
                - sh
                - -ec
                - |
                  trap 'exit 0' TERM
                  mkdir /tmp/cgi-bin
                  echo ok > /tmp/index.html
                  printf '#!/bin/sh\necho\nwget -qO- http://api 2>&1\n' > /tmp/cgi-bin/api
                  chmod +x /tmp/cgi-bin/api
                  httpd -p 8080 -h /tmp
                  sleep 86400 & wait
              readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 1, timeoutSeconds: 3}
              lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
  - apiVersion: apps/v1
    kind: Deployment
    metadata: {name: web}
    spec:
      selector: {matchLabels: {app: web}}
      template:
        metadata:
          labels: {app: web}
          annotations: {lictor.dev/transparent-proxy-exclude-inbound-ports: "8080"}
        spec: {<<: *server, serviceAccountName: web}
  - apiVersion: apps/v1
    kind: Deployment
    metadata: {name: batch}
    spec:
      selector: {matchLabels: {app: batch}}
      template:
        metadata: {labels: {app: batch}}
        spec: &client
          serviceAccountName: batch
          terminationGracePeriodSeconds: 1
          containers:
            - name: app
              image: TOOLS_IMAGE
              imagePullPolicy: IfNotPresent
              resources: {requests: {cpu: 20m}}
              command: [sh, -c, "trap 'exit 0' TERM; sleep 86400 & wait"]
  - apiVersion: v1
    kind: Pod
    metadata: {name: visitor, annotations: {lictor.dev/connect-inject: "false"}}
    spec: {<<: *client, serviceAccountName: default}
