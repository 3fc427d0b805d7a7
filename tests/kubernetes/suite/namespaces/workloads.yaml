# The pods that run beside the example. The suite replaces TOOLS_IMAGE.
# Each pod responds with its name on port 8080, and with NAME-admin on port 9090.
apiVersion: v1
kind: List
items:
  # Patroni's layout: `pg` has no selector, and the suite writes its Endpoints.
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: pg, namespace: lictor-staging}}
  - apiVersion: v1
    kind: Service
    metadata: {name: pg, namespace: lictor-staging}
    spec: {ports: &ports [{port: 80, targetPort: 8080}]}
  - apiVersion: v1
    kind: Service
    metadata: {name: pg-repl, namespace: lictor-staging}
    spec: {selector: {role: replica}, ports: *ports}
  - apiVersion: consul.hashicorp.com/v1alpha1
    kind: ServiceIntentions
    metadata: {name: pg, namespace: lictor-staging}
    spec:
      destination: {name: pg}
      sources: [{name: pg, action: allow}, {name: shop, namespace: lictor-production, action: allow}]
  - apiVersion: v1
    kind: Pod
    metadata:
      name: pg-0
      namespace: lictor-staging
      labels: {member: pg-0, role: primary}
      annotations:
        lictor.dev/connect-service-upstreams: &upstreams >-
          japan-app:5000,
          pg:5001,
          shop:5002,
          till:5003,
          pg.svc.lictor-staging.ns:5004,
          hashi-app.svc.lictor-production.ns:5005,
          shop.svc.lictor-production.ns:5006,
          till.svc.default.ns:5007,
          till.svc.lictor-legacy.ns:5008,
          till-admin.svc.lictor-legacy.ns:5009
    spec: &server
      serviceAccountName: pg
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: TOOLS_IMAGE
          imagePullPolicy: IfNotPresent
          # Without a request, a pod gets almost no CPU time while other pods start.
          resources: {requests: {cpu: 20m}}
          env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
          ports: [{name: http, containerPort: 8080}]
          command:
            - sh
            - -ec
            - |
              trap 'exit 0' TERM
              mkdir -p /tmp/admin
              echo $POD > /tmp/index.html
              echo $POD-admin > /tmp/admin/index.html
              httpd -p 8080 -h /tmp
              httpd -p 9090 -h /tmp/admin
              sleep 86400 & wait
  - apiVersion: v1
    kind: Pod
    metadata: {name: pg-1, namespace: lictor-staging, labels: {member: pg-1, role: replica}}
    spec: *server

  # A second version of the example's japan-app. It gets no requests without a splitter.
  - apiVersion: consul.hashicorp.com/v1alpha1
    kind: ServiceDefaults
    metadata: {name: japan-app, namespace: lictor-staging}
    spec: {protocol: http}
  - apiVersion: consul.hashicorp.com/v1alpha1
    kind: ServiceResolver
    metadata: {name: japan-app, namespace: lictor-staging}
    spec:
      defaultSubset: stable
      subsets:
        stable: {filter: "Service.Meta.version == stable"}
        canary: {filter: "Service.Meta.version == canary"}
  - apiVersion: v1
    kind: Pod
    metadata:
      name: japan-canary
      namespace: lictor-staging
      labels: {app: japan-app}
      annotations: {lictor.dev/service-meta-version: canary, lictor.dev/connect-service-upstreams: *upstreams}
    spec: {<<: *server, serviceAccountName: japan-app}

  # Flagger's layout: the application's own label selects the canary.
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: shop, namespace: lictor-production}}
  - apiVersion: v1
    kind: Service
    metadata: {name: shop, namespace: lictor-production}
    spec: {selector: {app: shop-primary}, ports: *ports}
  - apiVersion: v1
    kind: Service
    metadata: {name: shop-primary, namespace: lictor-production}
    spec: {selector: {app: shop-primary}, ports: *ports}
  - apiVersion: v1
    kind: Service
    metadata: {name: shop-canary, namespace: lictor-production}
    spec: {selector: {app: shop}, ports: *ports}
  - apiVersion: consul.hashicorp.com/v1alpha1
    kind: ServiceIntentions
    metadata: {name: shop, namespace: lictor-production}
    spec:
      destination: {name: shop}
      sources: [{name: shop, action: allow}, &allow-pg {name: pg, namespace: lictor-staging, action: allow}]
  - apiVersion: v1
    kind: Pod
    metadata:
      name: shop-primary
      namespace: lictor-production
      labels: {app: shop-primary}
      annotations: {lictor.dev/connect-service-upstreams: *upstreams}
    spec: {<<: *server, serviceAccountName: shop}
  - apiVersion: v1
    kind: Pod
    metadata:
      name: shop-canary
      namespace: lictor-production
      labels: {app: shop}
      annotations: {lictor.dev/connect-service-upstreams: *upstreams}
    spec: {<<: *server, serviceAccountName: shop}

  # A pod with two services, in a namespace with plain names.
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: till, namespace: lictor-legacy}}
  - apiVersion: v1
    kind: Service
    metadata: {name: till, namespace: lictor-legacy}
    spec: {selector: {app: till}, ports: *ports}
  - apiVersion: v1
    kind: Service
    metadata: {name: till-admin, namespace: lictor-legacy}
    spec: {selector: {app: till}, ports: [{port: 80, targetPort: 9090}]}
  - apiVersion: consul.hashicorp.com/v1alpha1
    kind: ServiceIntentions
    metadata: {name: till, namespace: lictor-legacy}
    spec: {destination: {name: till}, sources: [*allow-pg]}
  - apiVersion: v1
    kind: Pod
    metadata:
      name: till
      namespace: lictor-legacy
      labels: {app: till}
      annotations: {lictor.dev/connect-service: "till,till-admin", lictor.dev/connect-service-port: "8080,9090"}
    spec: {<<: *server, serviceAccountName: till}
