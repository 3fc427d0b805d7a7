# The objects that the suite applies both to a plain namespace and to a transparent one.
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: store}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: buyer}}

  - &service
    apiVersion: v1
    kind: Service
    metadata: {name: store}
    spec:
      selector: {app: store}
      ports:
        - {name: http, port: 80, targetPort: 8080}
        - {name: admin, port: 9090}
        - {name: named, port: 81, targetPort: named}
        - {name: pod-ip, port: 7070}
        - {name: loopback, port: 7071}
  - <<: *service
    metadata: {name: store-blue}
    spec:
      selector: {color: blue}
      ports: [{name: admin, port: 80, targetPort: 9090}, {name: upstream, port: 5000}]
  - <<: *service
    metadata: {name: store-red}
    spec: {selector: {color: red}, ports: &http [{port: 80, targetPort: 8080}]}
  - <<: *service
    metadata: {name: store-headless}
    spec: {selector: {app: store}, clusterIP: None, ports: [{port: 8080}]}
  - <<: *service
    metadata: {name: store-peers}
    spec: {selector: {peer: "true"}, clusterIP: None, publishNotReadyAddresses: true, ports: [{port: 8080}]}
  - <<: *service
    metadata: {name: store-all}
    spec: {selector: {peer: "true"}, publishNotReadyAddresses: true, ports: *http}
  - <<: *service
    metadata: {name: store-sticky}
    spec: {selector: {app: store}, sessionAffinity: ClientIP, ports: *http}
  - <<: *service
    metadata: {name: store-close}
    spec: {selector: {app: store}, trafficDistribution: PreferClose, ports: *http}
  - <<: *service
    metadata: {name: store-zone}
    spec: {selector: {app: store}, trafficDistribution: PreferSameZone, ports: *http}
  - <<: *service
    metadata: {name: store-node}
    spec: {selector: {app: store}, trafficDistribution: PreferSameNode, ports: *http}
  - <<: *service
    metadata: {name: store-local}
    spec: {selector: {app: store}, internalTrafficPolicy: Local, ports: *http}
  - <<: *service
    metadata: {name: green-close}
    spec: {selector: {color: green}, trafficDistribution: PreferClose, ports: *http}
  - <<: *service
    metadata: {name: green-local}
    spec: {selector: {color: green}, internalTrafficPolicy: Local, ports: *http}
  - <<: *service
    metadata: {name: store-mixed}
    spec: {selector: {mixed: "true"}, ports: *http}
  # The suite writes the EndpointSlice of this Service.
  - <<: *service
    metadata: {name: store-manual}
    spec: {ports: [{port: 80}]}

  # Every server listens on every port and responds with POD:PORT, so a misrouted call shows where it went.
  - &pod
    apiVersion: v1
    kind: Pod
    metadata:
      name: blue
      labels: {app: store, color: blue, peer: "true", mixed: "true"}
      annotations: {lictor.dev/connect-service: store, lictor.dev/connect-service-upstreams: "store:5000"}
    spec: &spec
      serviceAccountName: store
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      hostname: blue
      subdomain: store-peers
      containers:
        - &server
          name: app
          image: localhost/lictor-test-tools:1
          imagePullPolicy: Never
          # Without a request, a pod gets almost no CPU time while other pods start.
          resources: &resources {requests: {cpu: 20m}}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          ports: [{name: http, containerPort: 8080}, {name: named, containerPort: 8081}, {containerPort: 7071}]
          command:
            - sh
            - -ec
            - |
              trap 'exit 0' TERM
              case $POD_IP in *:*) POD_IP=[$POD_IP] ;; esac
              set -f
              for address in 8080 8081 8082 9090 6060 6161 $POD_IP:7070 127.0.0.1:7071 127.0.0.1:7072; do
                port=${address##*:}
                mkdir -p /tmp/$port/cgi-bin
                echo $POD:$port > /tmp/$port/index.html
                httpd -p $address -h /tmp/$port
              done
              printf '#!/bin/sh\necho\necho $REMOTE_ADDR\n' > /tmp/8080/cgi-bin/source
              chmod +x /tmp/8080/cgi-bin/source
              echo 'store_orders_total 7' > /tmp/6060/metrics
              sleep 86400 & wait
  - <<: *pod
    metadata:
      name: green
      labels: {app: store, color: green, peer: "true"}
      annotations:
        lictor.dev/connect-service: store
        lictor.dev/inbound-port-ranges: 6100-6199
        prometheus.io/scrape: "true"
        prometheus.io/port: "6060"
        prometheus.io/path: /metrics
    spec:
      <<: *spec
      hostname: green
      nodeSelector: {kubernetes.io/hostname: node2}
      tolerations: [{key: lictor.dev/test, operator: Exists}]
      containers:
        - <<: *server
          ports: [{name: http, containerPort: 8080}, {name: named, containerPort: 8082}, {containerPort: 7071}]
  # Nothing sets the condition of this readiness gate, so `grey` and `red` never become ready.
  - <<: *pod
    metadata:
      name: grey
      labels: {color: grey, peer: "true"}
      annotations: {lictor.dev/connect-service: store}
    spec: {<<: *spec, hostname: grey, readinessGates: &never [{conditionType: lictor.dev/test}]}
  - <<: *pod
    metadata:
      name: red
      labels: {app: store, color: red}
      annotations: {lictor.dev/connect-service: store}
    spec: {<<: *spec, hostname: red, readinessGates: *never}
  - <<: *pod
    metadata:
      name: bare
      labels: {mixed: "true"}
      annotations: {lictor.dev/connect-inject: "false"}
    spec: {<<: *spec, hostname: bare}
  - <<: *pod
    metadata: {name: buyer}
    spec:
      serviceAccountName: buyer
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: localhost/lictor-test-tools:1
          imagePullPolicy: Never
          resources: *resources
          command: [sh, -c, "trap 'exit 0' TERM; sleep 86400 & wait"]
