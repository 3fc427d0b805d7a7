# The service `menu` in two versions, its failover target `menu-backup`, and the caller `diner`.
# The suite replaces TOOLS_IMAGE.
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: menu}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: menu-backup}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: diner}}
  - apiVersion: v1
    kind: Service
    metadata: {name: menu}
    spec: {selector: {app: menu}, ports: &ports [{port: 80, targetPort: 8080}]}
  - apiVersion: v1
    kind: Service
    metadata: {name: menu-backup}
    spec: {selector: {app: menu-backup}, ports: *ports}
  # A virtual service: it has no selector, and only a ServiceResolver leads anywhere.
  - {apiVersion: v1, kind: Service, metadata: {name: specials}, spec: {ports: *ports}}

  # Each server responds with its version.
  - apiVersion: apps/v1
    kind: Deployment
    metadata: {name: menu-v1}
    spec:
      selector: {matchLabels: {app: menu, version: v1}}
      template:
        metadata:
          labels: {app: menu, version: v1}
          annotations: {lictor.dev/service-meta-version: v1}
        spec: &server
          serviceAccountName: menu
          automountServiceAccountToken: false
          terminationGracePeriodSeconds: 8
          containers:
            - name: app
              image: TOOLS_IMAGE
              imagePullPolicy: IfNotPresent
              # Without a request, a pod gets almost no CPU time while other pods start.
              resources: &resources {requests: {cpu: 20m}}
              env: [{name: VERSION, valueFrom: {fieldRef: {fieldPath: "metadata.labels['version']"}}}]
              ports: [{containerPort: 8080}]
              command:
                - sh
                - -ec
                - |
                  trap 'exit 0' TERM
                  echo $VERSION | tee /tmp/index.html > /tmp/admin
                  httpd -p 8080 -h /tmp
                  sleep 86400 & wait
              readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 1, timeoutSeconds: 3}
              # A pod must keep serving until its callers know that it terminates.
              lifecycle: {preStop: {exec: {command: [sleep, "3"]}}}
  - apiVersion: apps/v1
    kind: Deployment
    metadata: {name: menu-v2}
    spec:
      selector: {matchLabels: {app: menu, version: v2}}
      template:
        metadata:
          labels: {app: menu, version: v2}
          annotations: {lictor.dev/service-meta-version: v2}
        spec: *server
  - apiVersion: v1
    kind: Pod
    metadata: {name: menu-backup, labels: {app: menu-backup, version: backup}}
    spec: {<<: *server, serviceAccountName: menu-backup}
  - apiVersion: v1
    kind: Pod
    metadata:
      name: diner
      annotations: {lictor.dev/connect-service-upstreams: "menu:5000"}
    spec:
      serviceAccountName: diner
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: TOOLS_IMAGE
          imagePullPolicy: IfNotPresent
          resources: *resources
          command: [sh, -c, "trap 'exit 0' TERM; sleep 86400 & wait"]
