# The Services `menu` and `menu-v2` of one application, the Service `vault`, and the caller `diner`.
# No service has a ServiceDefaults. The suite replaces TOOLS_IMAGE.
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: menu}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: vault}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: diner}}
  - {apiVersion: v1, kind: Service, metadata: {name: menu}, spec: {selector: {name: v1}, ports: &ports [{port: 80, targetPort: 8080}]}}
  - {apiVersion: v1, kind: Service, metadata: {name: menu-v2}, spec: {selector: {name: v2}, ports: *ports}}
  - {apiVersion: v1, kind: Service, metadata: {name: vault}, spec: {selector: {name: vault}, ports: *ports}}
  - apiVersion: consul.hashicorp.com/v1alpha1
    kind: ServiceIntentions
    metadata: {name: menu}
    spec: {destination: {name: menu}, sources: [{name: diner, action: allow}]}

  # Each server responds with its name.
  - apiVersion: v1
    kind: Pod
    metadata: {name: v1, labels: {name: v1}}
    spec: &server
      serviceAccountName: menu
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: TOOLS_IMAGE
          imagePullPolicy: IfNotPresent
          # Without a request, a pod gets almost no CPU time while other pods start.
          resources: {requests: {cpu: 20m}}
          ports: [{containerPort: 8080}]
          command: [sh, -ec, "trap 'exit 0' TERM; hostname > /tmp/index.html; httpd -p 8080 -h /tmp; sleep 86400 & wait"]
  - {apiVersion: v1, kind: Pod, metadata: {name: v2, labels: {name: v2}}, spec: *server}
  - {apiVersion: v1, kind: Pod, metadata: {name: vault, labels: {name: vault}}, spec: {<<: *server, serviceAccountName: vault}}
  - {apiVersion: v1, kind: Pod, metadata: {name: diner}, spec: {<<: *server, serviceAccountName: diner}}
