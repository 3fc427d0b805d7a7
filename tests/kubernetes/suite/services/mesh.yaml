# The objects that the suite applies only to the transparent namespace.
apiVersion: v1
kind: List
items:
  - apiVersion: consul.hashicorp.com/v1alpha1
    kind: ServiceIntentions
    metadata: {name: store}
    spec:
      destination: {name: store}
      sources: [{name: buyer, action: allow}, {name: store, action: allow}]
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: visitor}}
  # No intention names this pod.
  - apiVersion: v1
    kind: Pod
    metadata: {name: visitor}
    spec: &spec
      serviceAccountName: visitor
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: localhost/lictor-test-tools:1
          imagePullPolicy: Never
          command: [sh, -c, "trap 'exit 0' TERM; sleep 86400 & wait"]
  - apiVersion: v1
    kind: Pod
    metadata:
      name: explicit
      annotations:
        lictor.dev/transparent-proxy: "false"
        lictor.dev/connect-service: buyer
        lictor.dev/connect-service-upstreams: "store:80"
    spec: {<<: *spec, serviceAccountName: buyer}
