# A three-member etcd cluster, a PostgreSQL server and a client of both.
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: etcd}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: postgres}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: analyst}}
  - apiVersion: consul.hashicorp.com/v1alpha1
    kind: ServiceIntentions
    metadata: {name: etcd}
    spec:
      destination: {name: etcd}
      sources: [{name: etcd, action: allow}, {name: analyst, action: allow}]
  - apiVersion: consul.hashicorp.com/v1alpha1
    kind: ServiceIntentions
    metadata: {name: postgres}
    spec: {destination: {name: postgres}, sources: [{name: analyst, action: allow}]}

  - apiVersion: v1
    kind: Service
    metadata: {name: etcd}
    spec:
      selector: {app: etcd}
      clusterIP: None
      publishNotReadyAddresses: true
      ports: [{name: client, port: 2379}, {name: peer, port: 2380}]
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: etcd}
    spec:
      replicas: 3
      serviceName: etcd
      podManagementPolicy: Parallel
      selector: {matchLabels: {app: etcd}}
      template:
        metadata: {labels: {app: etcd}}
        spec:
          serviceAccountName: etcd
          automountServiceAccountToken: false
          terminationGracePeriodSeconds: 1
          # etcd would read the variables of a Service named etcd as its own settings.
          enableServiceLinks: false
          tolerations: [{key: lictor.dev/test, operator: Exists}]
          topologySpreadConstraints:
            - maxSkew: 1
              topologyKey: kubernetes.io/hostname
              whenUnsatisfiable: DoNotSchedule
              labelSelector: {matchLabels: {app: etcd}}
          volumes: [{name: data, emptyDir: {medium: Memory}}, {name: peers, secret: {secretName: etcd-peers}}]
          containers:
            - name: app
              image: localhost/lictor-test-programs:1
              imagePullPolicy: Never
              env:
                - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
                - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
              command:
                - etcd
                - --name=$(POD)
                - --data-dir=/data/etcd
                - --listen-client-urls=http://0.0.0.0:2379
                - --advertise-client-urls=http://$(POD).etcd:2379
                - --listen-peer-urls=https://$(POD_IP):2380
                - --initial-advertise-peer-urls=https://$(POD).etcd:2380
                - --initial-cluster=etcd-0=https://etcd-0.etcd:2380,etcd-1=https://etcd-1.etcd:2380,etcd-2=https://etcd-2.etcd:2380
                # etcd rejects a peer unless the name in its certificate resolves to its source address.
                - --peer-client-cert-auth
                - --peer-trusted-ca-file=/peers/ca.crt
                - --peer-cert-file=/peers/$(POD).crt
                - --peer-key-file=/peers/$(POD).key
              ports: [{name: client, containerPort: 2379}, {name: peer, containerPort: 2380}]
              # /health succeeds only if the member can reach a quorum.
              readinessProbe: {httpGet: {path: /health, port: client}, periodSeconds: 1, timeoutSeconds: 3}
              volumeMounts: [{name: data, mountPath: /data}, {name: peers, mountPath: /peers}]

  - apiVersion: v1
    kind: Service
    metadata: {name: postgres}
    spec: {selector: {app: postgres}, ports: [{port: 5432}]}
  - apiVersion: v1
    kind: Pod
    metadata: {name: postgres, labels: {app: postgres}}
    spec:
      serviceAccountName: postgres
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 10001}
      volumes: [{name: data, emptyDir: {medium: Memory}}]
      containers:
        - name: app
          image: localhost/lictor-test-programs:1
          imagePullPolicy: Never
          # initdb writes the rules that trust 127.0.0.1 and ::1. All other clients need the password.
          command:
            - sh
            - -ec
            - |
              echo right > /data/password
              initdb --pgdata=/data/postgres --auth=trust --pwfile=/data/password --no-sync
              echo 'host all all all scram-sha-256' >> /data/postgres/pg_hba.conf
              exec postgres -D /data/postgres -c listen_addresses='*' -c unix_socket_directories=/data
          ports: [{containerPort: 5432}]
          readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 1}
          volumeMounts: [{name: data, mountPath: /data}]

  - apiVersion: v1
    kind: Pod
    metadata: {name: analyst}
    spec:
      serviceAccountName: analyst
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: localhost/lictor-test-programs:1
          imagePullPolicy: Never
          command: [sh, -c, "trap 'exit 0' TERM; sleep 86400 & wait"]
