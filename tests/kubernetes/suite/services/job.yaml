# A Job with the ServiceAccount of the application `store`, and without mesh annotations. It makes one call, and then
# runs until /tmp/done exists.
apiVersion: batch/v1
kind: Job
metadata: {name: store-migration}
spec:
  backoffLimit: 0
  template:
    spec:
      serviceAccountName: store
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      restartPolicy: Never
      containers:
        - name: app
          image: localhost/lictor-test-tools:1
          imagePullPolicy: Never
          command:
            - sh
            - -c
            - timeout 10 wget -qO- http://store-blue; until [ -e /tmp/done ]; do sleep 0.2; done
