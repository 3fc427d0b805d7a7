# Three pods, each with Redis and Sentinel. No setting announces an address.
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: redis}}
  - apiVersion: consul.hashicorp.com/v1alpha1
    kind: ServiceIntentions
    metadata: {name: redis}
    spec: {destination: {name: redis}, sources: [{name: redis, action: allow}]}
  - apiVersion: v1
    kind: Service
    metadata: {name: redis}
    spec:
      selector: {app: redis}
      clusterIP: None
      publishNotReadyAddresses: true
      ports: [{name: redis, port: 6379}, {name: sentinel, port: 26379}]
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: redis}
    spec:
      replicas: 3
      serviceName: redis
      selector: {matchLabels: {app: redis}}
      template:
        metadata: {labels: {app: redis}}
        spec:
          serviceAccountName: redis
          automountServiceAccountToken: false
          terminationGracePeriodSeconds: 1
          tolerations: [{key: lictor.dev/test, operator: Exists}]
          topologySpreadConstraints:
            - maxSkew: 1
              topologyKey: kubernetes.io/hostname
              whenUnsatisfiable: DoNotSchedule
              labelSelector: {matchLabels: {app: redis}}
          volumes: [{name: data, emptyDir: {medium: Memory}}]
          containers:
            - name: app
              image: localhost/lictor-test-programs:1
              imagePullPolicy: Never
              workingDir: /data
              # Redis runs in the background, so that it stays down after a shutdown.
              command:
                - sh
                - -ec
                - |
                  [ "$HOSTNAME" = redis-0 ] || role='--replicaof redis-0.redis 6379'
                  redis-server --protected-mode no --repl-diskless-sync-delay 0 $role &
                  until redis-cli -h redis-0.redis ping; do sleep 1; done
                  printf 'sentinel %s\n' 'resolve-hostnames yes' 'monitor main redis-0.redis 6379 2' \
                    'down-after-milliseconds main 5000' 'failover-timeout main 10000' > sentinel.conf
                  exec redis-server sentinel.conf --sentinel
              ports: [{name: redis, containerPort: 6379}, {name: sentinel, containerPort: 26379}]
              readinessProbe: {tcpSocket: {port: sentinel}, periodSeconds: 1}
              volumeMounts: [{name: data, mountPath: /data}]
