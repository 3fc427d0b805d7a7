# One of two Deployments that call each other, at HOST and through an explicit upstream.
# The pod logs "ok" after every twenty calls, and one other line for each failed call.
apiVersion: v1
kind: ServiceAccount
metadata: {name: NAME}
---
apiVersion: v1
kind: Service
metadata: {name: NAME}
spec: {selector: {app: NAME}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: consul.hashicorp.com/v1alpha1
kind: ServiceIntentions
metadata: {name: NAME}
spec: {destination: {name: NAME}, sources: [{name: PEER, action: allow}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata:
      labels: {app: NAME}
      annotations: {lictor.dev/connect-service-upstreams: "PEER:5000"}
    spec:
      serviceAccountName: NAME
      automountServiceAccountToken: false
      containers:
        - name: app
          image: localhost/lictor-test-tools:1
          imagePullPolicy: Never
          # The first pods wait for each other.
          env: [{name: WAIT, value: "1"}]
          command:
            - sh
            - -c
            - |
              trap 'exit 0' TERM
              echo NAME > /tmp/index.html
              httpd -p 8080 -h /tmp
              call() {
                response=$(timeout 10 wget -qO- http://$1 2>&1)
                [ "$response" = PEER ] || { echo "$(date +%T) $1 failed: $response"; false; }
              }
              while [ -n "$WAIT" ] && ! { call HOST && call 127.0.0.1:5000; } > /dev/null; do sleep 0.2; done
              while :; do
                for i in $(seq 10); do call HOST; call 127.0.0.1:5000; sleep 0.1; done
                echo ok
              done
          ports: [{containerPort: 8080}]
          readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 1, timeoutSeconds: 3}
          # Without a mesh, too, a pod must keep serving until its callers know that it terminates.
          lifecycle: {preStop: {sleep: {seconds: 3}}}
