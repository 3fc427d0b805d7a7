---
# Source: lictor/templates/networkpolicies.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: mesh-server
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  podSelector: {matchLabels: {"app.kubernetes.io/component":"server","app.kubernetes.io/instance":"lictor","app.kubernetes.io/name":"lictor"}}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports:
        - {port: https}
        - {port: grpc-tls}
        - {port: dns-udp, protocol: UDP}
        - {port: dns-tcp}
      from:
        - podSelector: {matchLabels: {"app.kubernetes.io/instance":"lictor","app.kubernetes.io/name":"lictor"}}
        - ipBlock:
            cidr: 10.0.0.0/8
    # A Gateway can be in any namespace.
    - ports:
        - {port: grpc-tls}
      from:
        - namespaceSelector: {}
          podSelector: {matchLabels: {lictor.dev/connect-inject-status: gateway}}
    - ports:
        - {port: server-rpc}
        - {port: gossip-tcp}
        - {port: gossip-udp, protocol: UDP}
      from:
        - podSelector: {matchLabels: {"app.kubernetes.io/component":"server","app.kubernetes.io/instance":"lictor","app.kubernetes.io/name":"lictor"}}
  # Restricts the destinations of the servers' outbound connections, such as health checks.
  egress:
    - to:
        - podSelector: {matchLabels: {"app.kubernetes.io/component":"server","app.kubernetes.io/instance":"lictor","app.kubernetes.io/name":"lictor"}}
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
    - ports:
      - port: 443
      - port: 6443
      to:
      - ipBlock:
          cidr: 10.0.0.0/24
---
# Source: lictor/templates/networkpolicies.yaml
# Injected pods accept mTLS connections through the sidecar. Their application ports are closed to other pods.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: mesh-workloads
  namespace: shop
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: workloads
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  podSelector:
    matchLabels: {lictor.dev/connect-inject-status: injected}
  policyTypes: [Ingress]
  ingress:
    # One sidecar port for each service of a pod.
    - ports:
        - {port: 20000, endPort: 20007}
    - from:
      - namespaceSelector:
          matchLabels:
            kubernetes.io/metadata.name: monitoring
      ports:
      - port: 20200
---
# Source: lictor/templates/networkpolicies.yaml
# Injected pods accept mTLS connections through the sidecar. Their application ports are closed to other pods.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: mesh-workloads
  namespace: bank
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: workloads
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  podSelector:
    matchLabels: {lictor.dev/connect-inject-status: injected}
  policyTypes: [Ingress]
  ingress:
    # One sidecar port for each service of a pod.
    - ports:
        - {port: 20000, endPort: 20007}
    - from:
      - namespaceSelector:
          matchLabels:
            kubernetes.io/metadata.name: monitoring
      ports:
      - port: 20200
---
# Source: lictor/templates/gateways.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: lictor-gateway-mesh-public
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: ingress-gateway
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: lictor
      app.kubernetes.io/instance: lictor
      app.kubernetes.io/component: ingress-gateway
      ingress-gateway-name: mesh-public
---
# Source: lictor/templates/operator.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: mesh-operator
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: lictor
      app.kubernetes.io/instance: lictor
      app.kubernetes.io/component: operator
---
# Source: lictor/templates/server.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: mesh-server
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  # The default is the largest number of servers that can be down without losing the quorum.
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: lictor
      app.kubernetes.io/instance: lictor
      app.kubernetes.io/component: server
---
# Source: lictor/templates/cleanup-rbac.yaml
# Permissions for the operator's cleanup after an uninstall. An annotation makes `helm uninstall` keep these objects.
# The operator removes its changes outside the release first, and these objects last. It removes the annotation
# beforehand, to detect whether a new installation has taken the objects over. The patch verb that this needs grants
# no additional permissions.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: mesh-operator
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
automountServiceAccountToken: false
---
# Source: lictor/templates/gateways.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: mesh-public
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: ingress-gateway
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
automountServiceAccountToken: false
---
# Source: lictor/templates/gateways.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: mesh-terminating-gateway
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: terminating-gateway
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations:
    example.com/role: egress
automountServiceAccountToken: false
---
# Source: lictor/templates/gateways.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: mesh-mesh-gateway
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: mesh-gateway
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
automountServiceAccountToken: false
---
# Source: lictor/templates/server-rbac.yaml
# Servers review ServiceAccount tokens, publish the mesh root certificates and look up the other servers. External
# servers need the same permissions.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: mesh-server
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
automountServiceAccountToken: false
---
# Source: lictor/templates/ca-backup.yaml
# The servers keep a copy of the mesh CA here. The chart creates this Secret so that an uninstall removes it.
apiVersion: v1
kind: Secret
metadata:
  name: mesh-ca-backup
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
---
# Source: lictor/templates/extra.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: extra
---
# Source: lictor/templates/extra.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: lictor-extra
---
# Source: lictor/templates/monitoring.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: mesh-dashboard-control-plane
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
    grafana_dashboard: "1"
    release: "prometheus"
data:
  lictor-control-plane.json: |
    {
      "uid": "lictor-control-plane",
      "title": "lictor: servers and operator",
      "tags": ["lictor"],
      "schemaVersion": 39,
      "editable": true,
      "refresh": "30s",
      "time": {"from": "now-3h", "to": "now"},
      "templating": {"list": [{"type": "datasource", "name": "datasource", "label": "Data source", "query": "prometheus"}]},
      "panels": [
        {"type": "timeseries", "title": "Leaders and failure tolerance", "gridPos": {"x": 0, "y": 0, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "short", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum(consul_server_isLeader)", "legendFormat": "leaders"}, {"refId": "B", "expr": "max(consul_autopilot_failure_tolerance)", "legendFormat": "failure tolerance"}]},
        {"type": "timeseries", "title": "Raft writes per second", "gridPos": {"x": 12, "y": 0, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "wps", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum(rate(consul_raft_apply[5m]))", "legendFormat": "committed"}]},
        {"type": "timeseries", "title": "Raft commit latency", "gridPos": {"x": 0, "y": 8, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "ms", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "max by (quantile) (consul_raft_commitTime)", "legendFormat": "{{quantile}}"}]},
        {"type": "timeseries", "title": "Raft log write latency (90th percentile)", "gridPos": {"x": 12, "y": 8, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "ms", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "max by (pod) (consul_raft_boltdb_storeLogs{quantile=\"0.9\"})", "legendFormat": "{{pod}}"}]},
        {"type": "timeseries", "title": "Server memory", "gridPos": {"x": 0, "y": 16, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "bytes", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "max by (pod) (consul_runtime_sys_bytes)", "legendFormat": "{{pod}}"}]},
        {"type": "timeseries", "title": "Catalog and KV entries", "gridPos": {"x": 12, "y": 16, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "short", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "max(consul_state_service_instances)", "legendFormat": "instances"}, {"refId": "B", "expr": "max(consul_state_services)", "legendFormat": "services"}, {"refId": "C", "expr": "max(consul_state_nodes)", "legendFormat": "nodes"}, {"refId": "D", "expr": "max(consul_state_kv_entries)", "legendFormat": "keys"}]},
        {"type": "timeseries", "title": "DNS queries per second", "gridPos": {"x": 0, "y": 24, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "reqps", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum(rate(consul_dns_domain_query_count[5m]))", "legendFormat": "queries"}]},
        {"type": "timeseries", "title": "Open blocking queries", "gridPos": {"x": 12, "y": 24, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "short", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum by (pod) (consul_rpc_queries_blocking)", "legendFormat": "{{pod}}"}]},
        {"type": "timeseries", "title": "Pod admissions per minute, by result", "gridPos": {"x": 0, "y": 32, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "short", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum by (result) (rate(lictor_operator_admissions_total[5m])) * 60", "legendFormat": "{{result}}"}]},
        {"type": "timeseries", "title": "Instances registered by the operator", "gridPos": {"x": 12, "y": 32, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "short", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "max(lictor_operator_catalog_instances)", "legendFormat": "instances"}]},
        {"type": "timeseries", "title": "Operator catalog writes per second", "gridPos": {"x": 0, "y": 40, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "wps", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum by (result) (rate(lictor_operator_catalog_writes_total[5m]))", "legendFormat": "{{result}}"}]},
        {"type": "timeseries", "title": "Controller failures per minute", "gridPos": {"x": 12, "y": 40, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "short", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum by (controller) (rate(lictor_operator_controller_failures_total[5m])) * 60", "legendFormat": "{{controller}}"}]},
        {"type": "timeseries", "title": "Sidecars by version", "gridPos": {"x": 0, "y": 48, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "short", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum by (version) (lictor_operator_sidecars)", "legendFormat": "{{version}}"}]},
        {"type": "timeseries", "title": "Pods with a missing sidecar", "gridPos": {"x": 12, "y": 48, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "short", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "max(lictor_operator_uninjected_pods)", "legendFormat": "pods"}]}
      ]
    }
---
# Source: lictor/templates/monitoring.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: mesh-dashboard-mesh
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
    grafana_dashboard: "1"
    release: "prometheus"
data:
  lictor-mesh.json: |
    {
      "uid": "lictor-mesh",
      "title": "lictor: mesh",
      "tags": ["lictor"],
      "schemaVersion": 39,
      "editable": true,
      "refresh": "30s",
      "time": {"from": "now-3h", "to": "now"},
      "templating": {"list": [{"type": "datasource", "name": "datasource", "label": "Data source", "query": "prometheus"}]},
      "panels": [
        {"type": "timeseries", "title": "Connections opened per second, inbound and outbound", "gridPos": {"x": 0, "y": 0, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "cps", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum by (side) (rate(lictor_sidecar_connections_opened_total[5m]))", "legendFormat": "{{side}}"}]},
        {"type": "timeseries", "title": "Open connections", "gridPos": {"x": 12, "y": 0, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "short", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum by (side) (lictor_sidecar_connections_open)", "legendFormat": "{{side}}"}]},
        {"type": "timeseries", "title": "Connections closed per second, by result", "gridPos": {"x": 0, "y": 8, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "cps", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum by (result) (rate(lictor_sidecar_connections_closed_total[5m]))", "legendFormat": "{{result}}"}]},
        {"type": "timeseries", "title": "Failed connections per second, by service", "gridPos": {"x": 12, "y": 8, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "cps", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum by (service, result) (rate(lictor_sidecar_connections_closed_total{result!~\"ok|reset|probe|idle_timeout|drained\"}[5m])) > 0", "legendFormat": "{{service}} {{result}}"}]},
        {"type": "timeseries", "title": "Bytes per second, by service", "gridPos": {"x": 0, "y": 16, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "Bps", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum by (service) (rate(lictor_sidecar_sent_bytes_total{side=\"outbound\"}[5m]))", "legendFormat": "to {{service}}"}, {"refId": "B", "expr": "sum by (service) (rate(lictor_sidecar_received_bytes_total{side=\"outbound\"}[5m]))", "legendFormat": "from {{service}}"}]},
        {"type": "timeseries", "title": "Ejected endpoints per second, by service", "gridPos": {"x": 12, "y": 16, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "cps", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum by (service) (rate(lictor_sidecar_endpoint_failures_total[5m]))", "legendFormat": "{{service}}"}]},
        {"type": "timeseries", "title": "Time until the next certificate expires", "gridPos": {"x": 0, "y": 24, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "s", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "min(lictor_sidecar_certificate_expiry_timestamp_seconds) - time()", "legendFormat": "remaining"}]},
        {"type": "timeseries", "title": "Sidecars disconnected from the servers", "gridPos": {"x": 12, "y": 24, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "short", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "count(lictor_sidecar_server_connected == 0) or vector(0)", "legendFormat": "sidecars"}]},
        {"type": "timeseries", "title": "Requests per second, by route", "gridPos": {"x": 0, "y": 32, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "reqps", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum by (service, route, target) (rate(lictor_sidecar_requests_total{side=\"outbound\"}[5m]))", "legendFormat": "{{service}} route {{route}} to {{target}}"}]},
        {"type": "timeseries", "title": "Failed requests per second, by route", "gridPos": {"x": 12, "y": 32, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "reqps", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum by (service, route, target, code, result) (rate(lictor_sidecar_requests_total{side=\"outbound\",code=\"5xx\"}[5m]) or rate(lictor_sidecar_requests_total{side=\"outbound\",result!~\"ok|reset|probe|idle_timeout|drained\"}[5m])) > 0", "legendFormat": "{{service}} route {{route}} to {{target}}: {{code}} {{result}}"}, {"refId": "B", "expr": "sum by (service, route, target, grpc_status) (rate(lictor_sidecar_grpc_responses_total{side=\"outbound\",grpc_status!=\"0\"}[5m])) > 0", "legendFormat": "{{service}} route {{route}} to {{target}}: gRPC status {{grpc_status}}"}]},
        {"type": "timeseries", "title": "Request latency, by route", "gridPos": {"x": 0, "y": 40, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "s", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "histogram_quantile(0.5, sum by (service, route, target, le) (rate(lictor_sidecar_request_duration_seconds_bucket{side=\"outbound\"}[5m])))", "legendFormat": "{{service}} route {{route}} to {{target}}: p50"}, {"refId": "B", "expr": "histogram_quantile(0.99, sum by (service, route, target, le) (rate(lictor_sidecar_request_duration_seconds_bucket{side=\"outbound\"}[5m])))", "legendFormat": "{{service}} route {{route}} to {{target}}: p99"}]},
        {"type": "timeseries", "title": "Retries per second, by route", "gridPos": {"x": 12, "y": 40, "w": 12, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "reqps", "min": 0}, "overrides": []}, "targets": [{"refId": "A", "expr": "sum by (service, route, target) (rate(lictor_sidecar_request_retries_total{side=\"outbound\"}[5m])) > 0", "legendFormat": "{{service}} route {{route}} to {{target}}"}]}
      ]
    }
---
# Source: lictor/templates/operator.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: mesh-operator
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
data:
  operator.json: |
    {
      "cluster": "tokyo-1",
      "datacenter": "tokyo",
      "dns": {
        "manage": true
      },
      "domain": "mesh.example",
      "fullname": "mesh",
      "gatewayApi": {
        "classNames": [
          "edge"
        ],
        "copiedAnnotations": [
          "external-dns.alpha.kubernetes.io/hostname"
        ],
        "enabled": true,
        "externalTrafficPolicy": "Local",
        "loadBalancerClass": "example.com/balancer",
        "loadBalancerSourceRanges": [
          "10.0.0.0/8"
        ],
        "maxReplicas": 8,
        "meshRoutes": true,
        "minReplicas": 1,
        "nodeSelector": {
          "pool": "1"
        },
        "priorityClassName": "edge",
        "replicas": 2,
        "resources": {
          "limits": {
            "cpu": "2",
            "memory": "256Mi"
          },
          "requests": {
            "cpu": "100m",
            "memory": "64Mi"
          }
        },
        "serviceAnnotations": {
          "example.com/internal": "true"
        },
        "serviceType": "LoadBalancer",
        "tolerations": [
          {
            "effect": "NoExecute",
            "key": "edge",
            "tolerationSeconds": 30,
            "value": "true"
          }
        ]
      },
      "inject": {
        "adminNamespaces": [],
        "allowByDefault": true,
        "allowedNamespaces": [
          "shop",
          "bank"
        ],
        "closedNamespaces": [
          "shop",
          "bank"
        ],
        "default": true,
        "excludedNamespaces": [
          "ci"
        ],
        "ignoreConsulAnnotations": true,
        "namespaceSelector": "mesh=yes,tier notin (a,b),kubernetes.azure.com/managedby notin (aks)",
        "namespaceSuffix": true
      },
      "logJson": true,
      "logLevel": "debug",
      "namespace": "mesh-system",
      "servers": {
        "makeKeys": true,
        "name": "server.tokyo.mesh.example"
      },
      "sidecar": {
        "concurrency": 1,
        "hookSources": [
          "node",
          "10.244.0.2/32"
        ],
        "image": "registry.example/lictor/lictor-sidecar:1.2.3",
        "imagePullPolicy": "Always",
        "imagePullSecrets": [
          "registry"
        ],
        "lifecycle": {
          "drainListeners": false,
          "gracefulPort": 20600,
          "gracefulShutdownPath": "/graceful_shutdown",
          "gracefulStartupPath": "/graceful_startup",
          "shutdownGracePeriodSeconds": 5
        },
        "livenessFailureSeconds": 30,
        "logJson": true,
        "logLevel": "debug",
        "metrics": {
          "address": "127.0.0.1",
          "enabled": true,
          "merging": true,
          "path": "/metrics",
          "port": 9102
        },
        "postQuantum": false,
        "resources": {
          "limits": {
            "cpu": "1",
            "memory": "64Mi"
          },
          "requests": {
            "cpu": "50m",
            "memory": "16Mi"
          }
        },
        "runAsUser": 65532,
        "startupFailureSeconds": 60,
        "transparentProxy": {
          "callerAddress": false,
          "enabled": true,
          "overwriteProbes": false
        }
      },
      "syncCatalog": {
        "allowedNamespaces": [
          "shop"
        ],
        "clusterIpServices": true,
        "default": true,
        "deniedNamespaces": [
          "kube-system",
          "kube-public"
        ],
        "enabled": true,
        "loadBalancerEndpoints": false,
        "namespaceSuffix": true,
        "node": "",
        "nodePortSyncType": "InternalOnly",
        "prefix": "k8s-",
        "tag": "cluster"
      },
      "webhook": {
        "listen": "[::]:10250"
      }
    }
---
# Source: lictor/templates/operator.yaml
# The operator records here when namespaces turn injection on, so that it never replaces their older pods.
apiVersion: v1
kind: ConfigMap
metadata:
  name: mesh-injection-history
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
---
# Source: lictor/templates/operator.yaml
# The operator records the owners of service names here, so that it can rebuild the servers' state.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lictor-checkpoint
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
---
# Source: lictor/templates/operator.yaml
# The operator records the pods that have certificates here, so that a rebuild keeps deleted pods revoked.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lictor-security-records
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  # The records belong to the servers' data, which survives an uninstall.
  annotations: {helm.sh/resource-policy: keep}
---
# Source: lictor/templates/roots.yaml
# The servers write the mesh root certificates to the key roots.pem. The operator copies them to the namespaces that
# allow injection. The chart creates this ConfigMap so that an uninstall removes it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lictor-roots
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
---
# Source: lictor/templates/server.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: mesh-server
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
data:
  server.json: |
    {
      "acl": {
        "default_policy": "deny",
        "enabled": true
      },
      "addresses": {
        "dns": "0.0.0.0 ::",
        "grpc_tls": "::",
        "http": "127.0.0.1 unix:///data/http.sock",
        "https": "::"
      },
      "audit": {
        "enabled": true,
        "sink": {
          "file": {
            "path": "/data/audit.json",
            "rotate_bytes": 25165824,
            "rotate_max_files": 4
          }
        }
      },
      "auto_encrypt": {
        "allow_tls": true
      },
      "autopilot": {
        "min_quorum": 5
      },
      "bind_addr": "::",
      "bootstrap_expect": 5,
      "connect": {
        "ca_config": {
          "leaf_cert_ttl": "24h"
        }
      },
      "data_dir": "/data",
      "datacenter": "tokyo",
      "default_intention_policy": "allow",
      "disable_keyring_file": true,
      "domain": "mesh.example",
      "kubernetes": {
        "ca_backup_secret": "mesh-ca-backup",
        "enabled": true,
        "identify_callers": true,
        "namespace": "mesh-system",
        "operator_service_account": "mesh-system/mesh-operator",
        "roots_config_map": "lictor-roots"
      },
      "limits": {
        "quotas": {
          "checks": 100000,
          "kv_bytes": 67108864,
          "nodes": 7,
          "services": 100000,
          "sessions": 10000
        },
        "request_limits": {
          "mode": "enforcing",
          "read_rate": 1000,
          "write_rate": 100
        }
      },
      "log_json": true,
      "log_level": "debug",
      "ports": {
        "dns": 8600,
        "grpc": -1,
        "grpc_tls": 8503,
        "http": 8500,
        "https": 8501,
        "serf_lan": 8301,
        "serf_wan": -1,
        "server": 8300
      },
      "recursors": [
        "192.0.2.53"
      ],
      "retry_join": [
        "provider=k8s namespace=mesh-system label_selector=\"app.kubernetes.io/component=server,app.kubernetes.io/instance=lictor,app.kubernetes.io/name=lictor\""
      ],
      "server": true,
      "telemetry": {
        "disable_hostname": true,
        "prometheus_retention_time": "1m"
      },
      "tls": {
        "auto": true,
        "auto_names": [
          "mesh-server.mesh-system.svc",
          "mesh-server.mesh-system.svc.cluster.local",
          "mesh.example",
          "192.0.2.1"
        ],
        "internal_rpc": {
          "ca_file": "/etc/lictor-keys/ca.pem",
          "cert_file": "/etc/lictor-keys/server.pem",
          "key_file": "/etc/lictor-keys/server-key.pem",
          "verify_incoming": true,
          "verify_outgoing": true,
          "verify_server_hostname": true
        }
      },
      "ui_config": {
        "dashboard_url_templates": {
          "service": "https://grafana.example/d/mesh?var-service={{Service.Name}}\u0026from=now-1h"
        },
        "enabled": true,
        "metrics_provider": "prometheus",
        "metrics_proxy": {
          "base_url": "http://prometheus-server.monitoring"
        }
      }
    }
---
# Source: lictor/templates/cleanup-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: mesh-system:mesh-cleanup
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
rules:
  # Detect an uninstall or the deletion of the namespace.
  - {apiGroups: [""], resources: [namespaces], resourceNames: [mesh-system], verbs: [get]}
  # Delete the copies of the mesh root certificates.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-roots], verbs: [list, delete]}
  # Record that intentions are no longer enforced.
  - {apiGroups: [consul.hashicorp.com], resources: [serviceintentions], verbs: [list]}
  - {apiGroups: [consul.hashicorp.com], resources: [serviceintentions/status], verbs: [patch]}
  # Delete the webhook configuration if Helm did not.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [mesh-system-mesh-injector]
    verbs: [delete]
  # Delete the cleanup objects. This role is removed together with its binding.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterrolebindings]
    resourceNames: ["mesh-system:mesh-cleanup"]
    verbs: [patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings]
    resourceNames: [mesh-cleanup, "mesh-system:mesh-cleanup-dns"]
    verbs: [patch, delete]
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [mesh-operator], verbs: [patch]}
---
# Source: lictor/templates/cleanup-rbac.yaml
# Permissions to record in the Gateway API's statuses that their controller has stopped. Helm also keeps these objects
# when gatewayAPI.enabled is turned off later.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: mesh-system:mesh-cleanup-gateways
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
rules:
  - {apiGroups: [gateway.networking.k8s.io], resources: [gatewayclasses, gateways, listenersets, httproutes, grpcroutes, tcproutes, tlsroutes, backendtlspolicies], verbs: [list]}
  - {apiGroups: [gateway.networking.k8s.io], resources: [gatewayclasses/status, gateways/status, listenersets/status, httproutes/status, grpcroutes/status, tcproutes/status, tlsroutes/status, backendtlspolicies/status], verbs: [patch]}
  - {apiGroups: [lictor.dev], resources: [gatewayaccesspolicies], verbs: [list]}
  - {apiGroups: [lictor.dev], resources: [gatewayaccesspolicies/status], verbs: [patch]}
---
# Source: lictor/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: mesh-system:mesh-operator
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
rules:
  # Registration reads pods, their Services, and the region and zone of their nodes. The cluster name is derived from
  # the UID of kube-system.
  - {apiGroups: [""], resources: [pods, services, namespaces, nodes], verbs: [list, watch]}
  # Fit the sidecar's resources to the namespace, and warn if an injected pod does not fit.
  - {apiGroups: [""], resources: [limitranges, resourcequotas], verbs: [list, watch]}
  # Replace pods that missed their sidecar or the CNI plugin.
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  # Copy the mesh root certificates to every namespace that allows injection. resourceNames can restrict create here,
  # because a server-side apply request names its object.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-roots], verbs: [list, watch, create, patch]}
  # Read custom resources and update their status.
  - {apiGroups: [consul.hashicorp.com], resources: [ingressgateways, jwtproviders, meshes, proxydefaults, registrations, servicedefaults, serviceintentions, serviceresolvers, servicerouters, servicesplitters, terminatinggateways], verbs: [list, watch]}
  - {apiGroups: [consul.hashicorp.com], resources: [ingressgateways/status, jwtproviders/status, meshes/status, proxydefaults/status, registrations/status, servicedefaults/status, serviceintentions/status, serviceresolvers/status, servicerouters/status, servicesplitters/status, terminatinggateways/status], verbs: [patch]}
  # Without global.peering.enabled, the status of a peering resource reports that it is not applied.
  - {apiGroups: [consul.hashicorp.com], resources: [exportedservices, peeringacceptors, peeringdialers], verbs: [list, watch]}
  - {apiGroups: [consul.hashicorp.com], resources: [exportedservices/status, peeringacceptors/status, peeringdialers/status], verbs: [patch]}
  # Remove finalizers that earlier versions set.
  - {apiGroups: [consul.hashicorp.com], resources: [serviceintentions], verbs: [patch]}
  # Set the caBundle of the operator's webhook.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [mesh-system-mesh-injector]
    verbs: [get, list, watch, patch]
  # Detect another lictor release in the cluster.
  - {apiGroups: [admissionregistration.k8s.io], resources: [mutatingwebhookconfigurations], verbs: [list]}
  # Make the release's namespace the owner of the release's objects outside that namespace. The patch verb grants no
  # additional permissions. OpenShift requires the delete verb to change an object's owner.
  - {apiGroups: [""], resources: [namespaces], resourceNames: [mesh-system], verbs: [get]}
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles, clusterrolebindings]
    resourceNames: ["mesh-system:mesh-operator","mesh-system:mesh-server","mesh-system:mesh-cleanup","mesh-system:mesh-cleanup-gateways"]
    verbs: [patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles]
    resourceNames: ["mesh-system:mesh-view", "mesh-system:mesh-edit"]
    verbs: [patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings]
    resourceNames: ["mesh-system:mesh-operator-dns", "mesh-system:mesh-cleanup-dns"]
    verbs: [patch, delete]
  # Transparent proxy routes and catalog sync need the endpoints of Services.
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  # Report problems as Events.
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [create]}
  # Read the Gateway API's resources and update their status. Grants get no status.
  - {apiGroups: [gateway.networking.k8s.io], resources: [gatewayclasses, gateways, listenersets, httproutes, grpcroutes, tcproutes, tlsroutes, backendtlspolicies, referencegrants], verbs: [list, watch]}
  - {apiGroups: [gateway.networking.k8s.io], resources: [gatewayclasses/status, gateways/status, listenersets/status, httproutes/status, grpcroutes/status, tcproutes/status, tlsroutes/status, backendtlspolicies/status], verbs: [patch]}
  # Create the classes in gatewayAPI.classNames. resourceNames cannot restrict an ordinary create request.
  - {apiGroups: [gateway.networking.k8s.io], resources: [gatewayclasses], verbs: [create]}
  # Certificates and CAs can be in any namespace.
  - {apiGroups: [""], resources: [secrets, configmaps], verbs: [get, list, watch]}
  # Manage each Gateway's workload in the Gateway's namespace.
  - {apiGroups: [apps], resources: [deployments], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [services, serviceaccounts], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [list, watch, create, patch, delete]}
  # Read access policies and update their status.
  - {apiGroups: [lictor.dev], resources: [gatewayaccesspolicies], verbs: [list, watch]}
  - {apiGroups: [lictor.dev], resources: [gatewayaccesspolicies/status], verbs: [patch]}
---
# Source: lictor/templates/server-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: mesh-system:mesh-server
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
rules:
  - {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
  # Name the callers that have no sidecar.
  - {apiGroups: [""], resources: [pods], verbs: [list]}
---
# Source: lictor/templates/user-rbac.yaml
# Kubernetes adds these rules to its roles view, edit and admin.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: mesh-system:mesh-view
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: user-role
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - {apiGroups: [consul.hashicorp.com], resources: [exportedservices, ingressgateways, jwtproviders, meshes, peeringacceptors, peeringdialers, proxydefaults, servicedefaults, serviceintentions, serviceresolvers, servicerouters, servicesplitters, terminatinggateways, registrations], verbs: [get, list, watch]}
  - {apiGroups: [lictor.dev], resources: [gatewayaccesspolicies], verbs: [get, list, watch]}
---
# Source: lictor/templates/user-rbac.yaml
# The operator applies the kinds that affect the whole mesh only in the administrators' namespaces. Registrations stay
# read-only, as Endpoints do, because they send calls to any address.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: mesh-system:mesh-edit
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: user-role
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - {apiGroups: [consul.hashicorp.com], resources: [exportedservices, ingressgateways, jwtproviders, meshes, peeringacceptors, peeringdialers, proxydefaults, servicedefaults, serviceintentions, serviceresolvers, servicerouters, servicesplitters, terminatinggateways], verbs: [create, delete, deletecollection, patch, update]}
  - {apiGroups: [lictor.dev], resources: [gatewayaccesspolicies], verbs: [create, delete, deletecollection, patch, update]}
---
# Source: lictor/templates/cleanup-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: mesh-system:mesh-cleanup
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "mesh-system:mesh-cleanup"}
subjects:
  - {kind: ServiceAccount, name: mesh-operator, namespace: mesh-system}
---
# Source: lictor/templates/cleanup-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: mesh-system:mesh-cleanup-gateways
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "mesh-system:mesh-cleanup-gateways"}
subjects:
  - {kind: ServiceAccount, name: mesh-operator, namespace: mesh-system}
---
# Source: lictor/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: mesh-system:mesh-operator
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "mesh-system:mesh-operator"}
subjects:
  - {kind: ServiceAccount, name: mesh-operator, namespace: mesh-system}
---
# Source: lictor/templates/server-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: mesh-system:mesh-server
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "mesh-system:mesh-server"}
subjects:
  - {kind: ServiceAccount, name: mesh-server, namespace: mesh-system}
---
# Source: lictor/templates/cleanup-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: mesh-cleanup
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
rules:
  # Detect an uninstall.
  - {apiGroups: [apps], resources: [deployments], resourceNames: [mesh-operator], verbs: [get]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [mesh-server], verbs: [get]}
  - {apiGroups: [""], resources: [services], resourceNames: [mesh-webhook], verbs: [get]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [mesh-operator], verbs: [get]}
  # Delete the objects that the operator created: the webhook CA, the server keys and the lease.
  - {apiGroups: [""], resources: [secrets], resourceNames: [mesh-operator-webhook-ca, mesh-server-keys], verbs: [get, delete]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [mesh-operator], verbs: [delete]}
  # Delete the operator's ServiceAccount, as the last step. This role and its binding are removed together with it.
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [mesh-operator], verbs: [delete]}
---
# Source: lictor/templates/cleanup-rbac.yaml
# Permissions to remove the forwarding rule from cluster DNS. Helm also keeps these objects when dns.coredns.manage is
# disabled later. Without that value, the chart creates nothing in kube-system, because GKE Autopilot forbids it.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: mesh-system:mesh-cleanup-dns
  namespace: kube-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [coredns, kube-dns], verbs: [get, update]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [coredns-custom], verbs: [get, update, delete]}
---
# Source: lictor/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: mesh-operator
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
rules:
  # Store the webhook CA. resourceNames can restrict create, because a server-side apply request names its object.
  - {apiGroups: [""], resources: [secrets], resourceNames: [mesh-operator-webhook-ca], verbs: [get, list, watch, create, patch, update]}
  # Create the server TLS CA and gossip key if they are missing, and detect servers that run with other keys.
  - {apiGroups: [""], resources: [secrets], resourceNames: [mesh-server-keys], verbs: [get, create, patch]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [mesh-server], verbs: [get]}
  # Annotate the StatefulSet, so that Kubernetes retries the creation of missing server pods.
  - {apiGroups: [apps], resources: [statefulsets/status], resourceNames: [mesh-server], verbs: [patch]}
  # Record when namespaces turn injection on.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [mesh-injection-history], verbs: [get, patch]}
  # Record the owners of service names for a rebuild.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-checkpoint], verbs: [get, patch]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-security-records], verbs: [get, patch]}
  # Leader election. resourceNames cannot restrict an ordinary create request.
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [mesh-operator], verbs: [get, update]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
---
# Source: lictor/templates/operator-rbac.yaml
# Permissions to edit the ConfigMaps of cluster DNS.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: mesh-system:mesh-operator-dns
  namespace: kube-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [coredns, kube-dns], verbs: [get, list, watch, update]}
  # Create a missing ConfigMap with server-side apply. The operator deletes only a ConfigMap that it created.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [coredns-custom], verbs: [get, list, watch, update, create, patch, delete]}
---
# Source: lictor/templates/server-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: mesh-server
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
rules:
  # The leader watches the ConfigMap. Server-side apply recreates it if it was deleted.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-roots], verbs: [create, get, list, patch, watch]}
  # A starting server detects lost or older data.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-checkpoint], verbs: [get]}
  # Keep a copy of the mesh CA.
  - {apiGroups: [""], resources: [secrets], resourceNames: [mesh-ca-backup], verbs: [get, patch]}
  # The copy is safe to use only with the revocations of deleted pods.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-security-records], verbs: [get]}
  # A terminating server detects a scale-down. A single server has this rule too, because a rollback to one server
  # replaces this Role before the other servers terminate.
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [mesh-server], verbs: [get]}
  # Look up the addresses of the other servers.
  - {apiGroups: [""], resources: [pods], verbs: [list]}
---
# Source: lictor/templates/cleanup-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: mesh-cleanup
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: mesh-cleanup}
subjects:
  - {kind: ServiceAccount, name: mesh-operator, namespace: mesh-system}
---
# Source: lictor/templates/cleanup-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: mesh-system:mesh-cleanup-dns
  namespace: kube-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: mesh-system:mesh-cleanup-dns}
subjects:
  - {kind: ServiceAccount, name: mesh-operator, namespace: mesh-system}
---
# Source: lictor/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: mesh-operator
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: mesh-operator}
subjects:
  - {kind: ServiceAccount, name: mesh-operator, namespace: mesh-system}
---
# Source: lictor/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: mesh-system:mesh-operator-dns
  namespace: kube-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: mesh-system:mesh-operator-dns}
subjects:
  - {kind: ServiceAccount, name: mesh-operator, namespace: mesh-system}
---
# Source: lictor/templates/server-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: mesh-server
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: mesh-server}
subjects:
  - {kind: ServiceAccount, name: mesh-server, namespace: mesh-system}
---
# Source: lictor/templates/dns.yaml
# Cluster DNS forwards the domain to this Service.
apiVersion: v1
kind: Service
metadata:
  name: mesh-dns
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: dns
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations:
    example.com/internal: "true"
spec:
  type: LoadBalancer
  clusterIP: "10.96.0.53"
  
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
  ports:
    - {name: dns-udp, port: 53, protocol: UDP, targetPort: dns-udp}
    - {name: dns-tcp, port: 53, protocol: TCP, targetPort: dns-tcp}
  loadBalancerSourceRanges:
  - 10.0.0.0/8
---
# Source: lictor/templates/gateways.yaml
apiVersion: v1
kind: Service
metadata:
  name: mesh-public
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: ingress-gateway
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  type: NodePort
  
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: ingress-gateway
    ingress-gateway-name: mesh-public
  ports:
    - {name: gateway-80, port: 80, targetPort: gateway-80, nodePort: 30080}
  externalTrafficPolicy: Local
---
# Source: lictor/templates/gateways.yaml
apiVersion: v1
kind: Service
metadata:
  name: mesh-terminating-gateway
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: terminating-gateway
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  type: ClusterIP
  
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: terminating-gateway
    terminating-gateway-name: mesh-terminating-gateway
  ports:
    - {name: gateway-8443, port: 8443, targetPort: gateway-8443}
---
# Source: lictor/templates/gateways.yaml
apiVersion: v1
kind: Service
metadata:
  name: mesh-mesh-gateway
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: mesh-gateway
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations:
    example.com/internal: "true"
spec:
  type: LoadBalancer
  
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: mesh-gateway
    mesh-gateway-name: mesh-mesh-gateway
  ports:
    - {name: gateway-443, port: 443, targetPort: gateway-8443}
---
# Source: lictor/templates/server-services.yaml
apiVersion: v1
kind: Service
metadata:
  name: mesh-server
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  # This Service is not headless, because cluster DNS caches missing or outdated pod addresses for up to 30 seconds.
  # Any ready server can accept a request and forward it to the leader.
  
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
  ports:
    - {name: https, port: 8501, targetPort: https}
    - {name: grpc-tls, port: 8503, targetPort: grpc-tls}
---
# Source: lictor/templates/server-services.yaml
# Gives each server a DNS name for traffic between servers.
apiVersion: v1
kind: Service
metadata:
  name: mesh-server-peers
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  clusterIP: None
  
  ipFamilyPolicy: PreferDualStack
  # Servers must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
  ports:
    - {name: server-rpc, port: 8300, targetPort: server-rpc}
    - {name: gossip-tcp, port: 8301, targetPort: gossip-tcp}
    - {name: gossip-udp, port: 8301, protocol: UDP, targetPort: gossip-udp}
---
# Source: lictor/templates/ui.yaml
# A separate Service for the web UI, on the servers' HTTPS port.
apiVersion: v1
kind: Service
metadata:
  name: mesh-ui
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: ui
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations:
    example.com/a: b
spec:
  type: NodePort
  
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
  ports:
    - {name: https, port: 8443, targetPort: https, appProtocol: https, nodePort: 30443}
  externalTrafficPolicy: Local
---
# Source: lictor/templates/webhook.yaml
apiVersion: v1
kind: Service
metadata:
  name: mesh-webhook
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
  ports:
    - {name: webhook, port: 443, targetPort: webhook}
---
# Source: lictor/templates/gateways.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mesh-public
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: ingress-gateway
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: lictor
      app.kubernetes.io/instance: lictor
      app.kubernetes.io/component: ingress-gateway
      ingress-gateway-name: mesh-public
  template:
    metadata:
      labels:
        app.kubernetes.io/name: lictor
        app.kubernetes.io/instance: lictor
        app.kubernetes.io/component: ingress-gateway
        team: "platform"
        tier: "1"
        ingress-gateway-name: mesh-public
        lictor.dev/connect-inject-status: gateway
      annotations:
        consul.hashicorp.com/connect-inject: "false"
        lictor.dev/connect-inject: "false"
        lictor.dev/gateway-consul-service-name: public
        lictor.dev/gateway-kind: ingress-gateway
        lictor.dev/gateway-wan-address-source: Service
    spec:
      serviceAccountName: mesh-public
      automountServiceAccountToken: false
      enableServiceLinks: false
      imagePullSecrets:
        - name: registry
        - name: mirror
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
        sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}]
      terminationGracePeriodSeconds: 15
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - key: mesh
          operator: Exists
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/component: ingress-gateway
              app.kubernetes.io/instance: lictor
              app.kubernetes.io/name: lictor
              ingress-gateway-name: mesh-public
          matchLabelKeys:
          - pod-template-hash
          maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
      containers:
        - name: lictor-gateway
          image: registry.example/lictor/lictor-sidecar:1.2.3
          imagePullPolicy: Always
          command: [/lictor-sidecar]
          env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
            - {name: LICTOR_DRAIN, value: "5s"}
            - {name: LICTOR_DRAIN_LISTENERS, value: "false"}
            - {name: LICTOR_IGNORE_CONSUL_ANNOTATIONS, value: "true"}
            - {name: LICTOR_LOG_JSON, value: "true"}
            - {name: LICTOR_LOG_LEVEL, value: "warn"}
            - {name: LICTOR_METRICS, value: "127.0.0.1:9102"}
            - {name: LICTOR_METRICS_PATH, value: "/metrics"}
            - {name: LICTOR_POST_QUANTUM, value: "false"}
            - {name: LICTOR_READY, value: "[::]:21000"}
            - {name: LICTOR_SERVERS, value: "mesh-server.mesh-system.svc:8503"}
            - {name: LICTOR_SERVER_NAME, value: "server.tokyo.mesh.example"}
            - {name: LICTOR_SHUTDOWN_DELAY, value: "5s"}
            - {name: LICTOR_THREADS, value: "1"}
          ports:
            - {name: gateway-80, containerPort: 80}
          startupProbe:
            httpGet: {port: 21000, path: /ready}
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 60
          readinessProbe:
            httpGet: {port: 21000, path: /ready}
            periodSeconds: 1
            timeoutSeconds: 3
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 100m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: lictor-sidecar, mountPath: /var/run/lictor, readOnly: true}
            - {name: lictor-sidecar-state, mountPath: /var/run/lictor-state}
      volumes:
        # Kubelet starts the container once the servers have written the root certificates.
        - name: lictor-sidecar
          projected:
            defaultMode: 292 # 0444
            sources:
              - serviceAccountToken: {audience: "lictor", expirationSeconds: 3600, path: token}
              - configMap: {name: lictor-roots, items: [{key: roots.pem, path: roots.pem}]}
              - downwardAPI:
                  items:
                    - {path: annotations, fieldRef: {fieldPath: metadata.annotations}}
                    - {path: labels, fieldRef: {fieldPath: metadata.labels}}
        - {name: lictor-sidecar-state, emptyDir: {medium: Memory}}
---
# Source: lictor/templates/gateways.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mesh-terminating-gateway
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: terminating-gateway
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: lictor
      app.kubernetes.io/instance: lictor
      app.kubernetes.io/component: terminating-gateway
      terminating-gateway-name: mesh-terminating-gateway
  template:
    metadata:
      labels:
        app.kubernetes.io/name: lictor
        app.kubernetes.io/instance: lictor
        app.kubernetes.io/component: terminating-gateway
        team: "platform"
        tier: "1"
        terminating-gateway-name: mesh-terminating-gateway
        lictor.dev/connect-inject-status: gateway
      annotations:
        consul.hashicorp.com/connect-inject: "false"
        lictor.dev/connect-inject: "false"
        lictor.dev/gateway-consul-service-name: terminating-gateway
        lictor.dev/gateway-kind: terminating-gateway
    spec:
      serviceAccountName: mesh-terminating-gateway
      automountServiceAccountToken: false
      enableServiceLinks: false
      imagePullSecrets:
        - name: registry
        - name: mirror
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
        sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}]
      terminationGracePeriodSeconds: 15
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - key: mesh
          operator: Exists
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/component: terminating-gateway
              app.kubernetes.io/instance: lictor
              app.kubernetes.io/name: lictor
              terminating-gateway-name: mesh-terminating-gateway
          matchLabelKeys:
          - pod-template-hash
          maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
      containers:
        - name: lictor-gateway
          image: registry.example/lictor/lictor-sidecar:1.2.3
          imagePullPolicy: Always
          command: [/lictor-sidecar]
          env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
            - {name: LICTOR_DRAIN, value: "5s"}
            - {name: LICTOR_DRAIN_LISTENERS, value: "false"}
            - {name: LICTOR_IGNORE_CONSUL_ANNOTATIONS, value: "true"}
            - {name: LICTOR_LOG_JSON, value: "true"}
            - {name: LICTOR_LOG_LEVEL, value: "debug"}
            - {name: LICTOR_METRICS, value: "127.0.0.1:9102"}
            - {name: LICTOR_METRICS_PATH, value: "/metrics"}
            - {name: LICTOR_POST_QUANTUM, value: "false"}
            - {name: LICTOR_READY, value: "[::]:21000"}
            - {name: LICTOR_SERVERS, value: "mesh-server.mesh-system.svc:8503"}
            - {name: LICTOR_SERVER_NAME, value: "server.tokyo.mesh.example"}
            - {name: LICTOR_SHUTDOWN_DELAY, value: "5s"}
            - {name: LICTOR_THREADS, value: "1"}
          ports:
            - {name: gateway-8443, containerPort: 8443}
          startupProbe:
            httpGet: {port: 21000, path: /ready}
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 60
          readinessProbe:
            httpGet: {port: 21000, path: /ready}
            periodSeconds: 1
            timeoutSeconds: 3
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 100m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: lictor-sidecar, mountPath: /var/run/lictor, readOnly: true}
            - {name: userconfig-0, mountPath: "/consul/userconfig/ledger.ca", readOnly: true}
            - {name: userconfig-1, mountPath: "/consul/userconfig/roots", readOnly: true}
            - {name: lictor-sidecar-state, mountPath: /var/run/lictor-state}
      volumes:
        # Kubelet starts the container once the servers have written the root certificates.
        - name: lictor-sidecar
          projected:
            defaultMode: 292 # 0444
            sources:
              - serviceAccountToken: {audience: "lictor", expirationSeconds: 3600, path: token}
              - configMap: {name: lictor-roots, items: [{key: roots.pem, path: roots.pem}]}
              - downwardAPI:
                  items:
                    - {path: annotations, fieldRef: {fieldPath: metadata.annotations}}
                    - {path: labels, fieldRef: {fieldPath: metadata.labels}}
        - name: userconfig-0
          secret: {secretName: "ledger.ca", items: [{"key":"ca.crt","path":"ca.pem"}]}
        - name: userconfig-1
          configMap: {name: "roots"}
        - {name: lictor-sidecar-state, emptyDir: {medium: Memory}}
---
# Source: lictor/templates/gateways.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mesh-mesh-gateway
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: mesh-gateway
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: lictor
      app.kubernetes.io/instance: lictor
      app.kubernetes.io/component: mesh-gateway
      mesh-gateway-name: mesh-mesh-gateway
  template:
    metadata:
      labels:
        app.kubernetes.io/name: lictor
        app.kubernetes.io/instance: lictor
        app.kubernetes.io/component: mesh-gateway
        team: "platform"
        tier: "1"
        mesh-gateway-name: mesh-mesh-gateway
        lictor.dev/connect-inject-status: gateway
      annotations:
        consul.hashicorp.com/connect-inject: "false"
        lictor.dev/connect-inject: "false"
        lictor.dev/gateway-consul-service-name: mesh-gateway
        lictor.dev/gateway-kind: mesh-gateway
        lictor.dev/gateway-wan-address-source: Static
        lictor.dev/gateway-wan-address-static: gateway.example
        lictor.dev/gateway-wan-port: "8443"
        lictor.dev/mesh-gateway-container-port: "8443"
    spec:
      serviceAccountName: mesh-mesh-gateway
      automountServiceAccountToken: false
      enableServiceLinks: false
      imagePullSecrets:
        - name: registry
        - name: mirror
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
        sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}]
      terminationGracePeriodSeconds: 15
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - key: mesh
          operator: Exists
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/component: mesh-gateway
              app.kubernetes.io/instance: lictor
              app.kubernetes.io/name: lictor
              mesh-gateway-name: mesh-mesh-gateway
          matchLabelKeys:
          - pod-template-hash
          maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
      priorityClassName: system-cluster-critical
      containers:
        - name: lictor-gateway
          image: registry.example/lictor/lictor-sidecar:1.2.3
          imagePullPolicy: Always
          command: [/lictor-sidecar]
          env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
            - {name: LICTOR_DRAIN, value: "5s"}
            - {name: LICTOR_DRAIN_LISTENERS, value: "false"}
            - {name: LICTOR_IGNORE_CONSUL_ANNOTATIONS, value: "true"}
            - {name: LICTOR_LOG_JSON, value: "true"}
            - {name: LICTOR_LOG_LEVEL, value: "debug"}
            - {name: LICTOR_METRICS, value: "127.0.0.1:9102"}
            - {name: LICTOR_METRICS_PATH, value: "/metrics"}
            - {name: LICTOR_POST_QUANTUM, value: "false"}
            - {name: LICTOR_READY, value: "[::]:21000"}
            - {name: LICTOR_SERVERS, value: "mesh-server.mesh-system.svc:8503"}
            - {name: LICTOR_SERVER_NAME, value: "server.tokyo.mesh.example"}
            - {name: LICTOR_SHUTDOWN_DELAY, value: "5s"}
            - {name: LICTOR_THREADS, value: "1"}
          ports:
            - {name: gateway-8443, containerPort: 8443}
          startupProbe:
            httpGet: {port: 21000, path: /ready}
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 60
          readinessProbe:
            httpGet: {port: 21000, path: /ready}
            periodSeconds: 1
            timeoutSeconds: 3
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 100m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: lictor-sidecar, mountPath: /var/run/lictor, readOnly: true}
            - {name: lictor-sidecar-state, mountPath: /var/run/lictor-state}
      volumes:
        # Kubelet starts the container once the servers have written the root certificates.
        - name: lictor-sidecar
          projected:
            defaultMode: 292 # 0444
            sources:
              - serviceAccountToken: {audience: "lictor", expirationSeconds: 3600, path: token}
              - configMap: {name: lictor-roots, items: [{key: roots.pem, path: roots.pem}]}
              - downwardAPI:
                  items:
                    - {path: annotations, fieldRef: {fieldPath: metadata.annotations}}
                    - {path: labels, fieldRef: {fieldPath: metadata.labels}}
        - {name: lictor-sidecar-state, emptyDir: {medium: Memory}}
---
# Source: lictor/templates/operator.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mesh-operator
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: lictor
      app.kubernetes.io/instance: lictor
      app.kubernetes.io/component: operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: lictor
        app.kubernetes.io/instance: lictor
        app.kubernetes.io/component: operator
        team: "platform"
        tier: "1"
      annotations:
        lictor.dev/config-checksum: 7497bf07837eff62f6dca117caf17c920cde05f48d59cb0ffce3703c6488af56
        prometheus.io/scrape: "true"
        prometheus.io/port: "8080"
        prometheus.io/path: /metrics
        consul.hashicorp.com/connect-inject: "false"
        example.com/a: b
    spec:
      serviceAccountName: mesh-operator
      automountServiceAccountToken: true
      imagePullSecrets:
        - name: registry
        - name: mirror
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      # After an uninstall, the operator needs time to remove its changes outside the release.
      terminationGracePeriodSeconds: 60
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - effect: NoExecute
          key: node.kubernetes.io/not-ready
          operator: Exists
          tolerationSeconds: 30
        - effect: NoExecute
          key: node.kubernetes.io/unreachable
          operator: Exists
          tolerationSeconds: 30
        - key: mesh
          operator: Exists
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: lictor
              app.kubernetes.io/instance: lictor
              app.kubernetes.io/component: operator
      priorityClassName: system-cluster-critical
      containers:
        - name: operator
          image: registry.example/lictor/lictor-operator:1.2.3
          imagePullPolicy: Always
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          ports:
            - {name: webhook, containerPort: 10250}
            - {name: health, containerPort: 8080}
          readinessProbe:
            httpGet: {port: health, path: /readyz}
            periodSeconds: 2
          livenessProbe:
            httpGet: {port: health, path: /healthz}
            periodSeconds: 10
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 20m
              memory: 32Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/lictor, readOnly: true}
            - {name: identity, mountPath: /var/run/lictor, readOnly: true}
      volumes:
        - name: config
          configMap: {name: mesh-operator}
        # The token with which the operator authenticates to the servers.
        - name: identity
          projected:
            sources:
              - serviceAccountToken: {audience: lictor, expirationSeconds: 3600, path: token}
---
# Source: lictor/templates/server.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mesh-server
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  replicas: 5
  serviceName: mesh-server-peers
  # Servers start in parallel, because they need a quorum to become ready. An update still restarts one server at a
  # time, and waits until that server is a voter again.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {partition: 2}
  minReadySeconds: 5
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Delete
  selector:
    matchLabels:
      app.kubernetes.io/name: lictor
      app.kubernetes.io/instance: lictor
      app.kubernetes.io/component: server
  template:
    metadata:
      labels:
        app.kubernetes.io/name: lictor
        app.kubernetes.io/instance: lictor
        app.kubernetes.io/component: server
        team: "platform"
        tier: "1"
      annotations:
        lictor.dev/config-checksum: 4363a5269b43c267ac20bd24867ef8d18c37f3c225b15161e95726ee39360e3f
        lictor.dev/leaves-on-scale-down: "true"
        consul.hashicorp.com/connect-inject: "false"
        example.com/a: b
    spec:
      serviceAccountName: mesh-server
      automountServiceAccountToken: true
      imagePullSecrets:
        - name: registry
        - name: mirror
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
        supplementalGroups:
        - 5
        fsGroupChangePolicy: OnRootMismatch
      # Covers the preStop hook, and up to 20 seconds in which surplus servers leave Raft after a scale-down.
      terminationGracePeriodSeconds: 30
      nodeSelector:
        kubernetes.io/os: linux
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: disk
                operator: In
                values:
                - ssd
      tolerations:
        - key: mesh
          operator: Exists
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/component: server
          maxSkew: 1
          topologyKey: rack
          whenUnsatisfiable: DoNotSchedule
      priorityClassName: system-cluster-critical
      containers:
        - name: server
          image: registry.example/lictor/lictor@sha256:0000000000000000000000000000000000000000000000000000000000000000
          imagePullPolicy: Always
          args:
            - agent
            - -config-file=/etc/lictor/server.json
            - -config-file=/etc/lictor-keys/gossip.json
            - -config-dir=/consul/userconfig/services
            - -hcl=kubernetes { optional_encryption_key_file = "/etc/lictor-encryption/keys" }
            - -node=$(POD_NAME)
            - -advertise=$(POD_IP)
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            # The Unix socket makes `kubectl exec` users administrators. Loopback access alone grants nothing.
            - {name: CONSUL_HTTP_ADDR, value: "unix:///data/http.sock"}
            - {name: TZ, value: "Asia/Tokyo"}
          # Keeps serving until the Services have removed this pod. A leader then transfers leadership on SIGTERM.
          # Kubernetes 1.29 has no sleep action, so the hook waits five seconds for an event that never fires.
          lifecycle:
            preStop:
              httpGet: {scheme: HTTPS, port: https, path: "/v1/event/list?name=pre-stop&index=1&wait=5s"}
          ports:
            - {name: server-rpc, containerPort: 8300}
            - {name: gossip-tcp, containerPort: 8301}
            - {name: gossip-udp, containerPort: 8301, protocol: UDP}
            - {name: https, containerPort: 8501}
            - {name: grpc-tls, containerPort: 8503}
            - {name: dns-udp, containerPort: 8600, protocol: UDP}
            - {name: dns-tcp, containerPort: 8600, protocol: TCP}
          # A server is restarted only if it does not respond on its Unix socket. The probe cannot use HTTPS, because
          # a server has no HTTPS certificate until the cluster has formed.
          startupProbe:
            exec: {command: [/lictor, info]}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 600
          livenessProbe:
            exec: {command: [/lictor, info]}
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 4
          # A ready server is a voter, knows the leader and has the mesh roots. Three failures outlast an election.
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /v1/agent/ready}
            periodSeconds: 2
            failureThreshold: 3
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/lictor, readOnly: true}
            - {name: keys, mountPath: /etc/lictor-keys, readOnly: true}
            - {name: data, mountPath: /data}
            - {name: encryption-key, mountPath: /etc/lictor-encryption, readOnly: true}
            - {name: userconfig-certificates, mountPath: /consul/userconfig/certificates, readOnly: true}
            - {name: userconfig-services, mountPath: /consul/userconfig/services, readOnly: true}
      volumes:
        - name: config
          configMap: {name: mesh-server}
        - name: keys
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: mesh-server-keys
                  items:
                    - {key: ca.pem, path: ca.pem}
                    - {key: server.pem, path: server.pem}
                    - {key: server-key.pem, path: server-key.pem}
                    - {key: gossip.json, path: gossip.json}
        - name: encryption-key
          secret: {secretName: "mesh-encryption-key", defaultMode: 288, items: [{key: keys, path: keys}], optional: true}
        - name: userconfig-certificates
          secret: {secretName: certificates, defaultMode: 288}
        - name: userconfig-services
          configMap: {name: services, items: [{"key":"a","path":"a.json"}]}
  # Immutable. To change the volumes, follow docs/kubernetes/upgrade.md.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        storageClassName: fast
        resources: {requests: {storage: 20Gi}}
---
# Source: lictor/templates/ui.yaml
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: mesh-ui
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: ui
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: HTTPS
spec:
  ingressClassName: nginx
  tls:
    - hosts:
      - mesh.example
      - tools.example
      secretName: ui
  rules:
    - host: "mesh.example"
      http:
        paths:
          - {path: "/", pathType: Prefix, backend: {service: {name: mesh-ui, port: {name: https}}}}
    - host: "tools.example"
      http:
        paths:
          - {path: "/ui", pathType: Prefix, backend: {service: {name: mesh-ui, port: {name: https}}}}
          - {path: "/v1", pathType: Prefix, backend: {service: {name: mesh-ui, port: {name: https}}}}
---
# Source: lictor/templates/webhook.yaml
# The operator maintains caBundle. While the operator is down, the API server rejects only the pods that would get a
# sidecar. The release's namespace and kube-system are never selected, so the chart's own pods can always start.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: mesh-system-mesh-injector
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations:
    # Stops AKS from editing the selectors, which already exclude its namespaces. Argo CD would keep reverting those
    # edits, and Helm 4 would refuse to upgrade.
    admissions.enforcer/disabled: "true"
webhooks:
  - name: injector.lictor.dev
    failurePolicy: Fail
    admissionReviewVersions: [v1]
    clientConfig:
      service: {name: mesh-webhook, namespace: mesh-system, port: 443, path: /mutate}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    matchPolicy: Equivalent
    reinvocationPolicy: IfNeeded
    sideEffects: None
    timeoutSeconds: 5
    namespaceSelector:
      matchLabels:
        mesh: "yes"
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values:
          - kube-system
          - kube-public
          - kube-node-lease
          - mesh-system
          - ci
        - key: tier
          operator: NotIn
          values:
          - a
          - b
        - key: kubernetes.azure.com/managedby
          operator: NotIn
          values:
          - aks
        - key: kubernetes.io/metadata.name
          operator: In
          values:
          - shop
          - bank
    matchConditions:
      # Every annotation value except false goes to the webhook, which rejects invalid values.
      - name: asked
        expression: "!((!has(object.metadata.annotations) ? '' : 'lictor.dev/connect-inject' in object.metadata.annotations ? object.metadata.annotations['lictor.dev/connect-inject'] : '') in ['', '0', 'f', 'F', 'FALSE', 'false', 'False'])"
  - name: namespaces.injector.lictor.dev
    failurePolicy: Fail
    admissionReviewVersions: [v1]
    clientConfig:
      service: {name: mesh-webhook, namespace: mesh-system, port: 443, path: /mutate/default}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    matchPolicy: Equivalent
    reinvocationPolicy: IfNeeded
    sideEffects: None
    timeoutSeconds: 5
    namespaceSelector:
      matchLabels:
        mesh: "yes"
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values:
          - kube-system
          - kube-public
          - kube-node-lease
          - mesh-system
          - ci
        - key: lictor.dev/connect-inject
          operator: Exists
        - key: lictor.dev/connect-inject
          operator: NotIn
          values:
          - "0"
          - f
          - F
          - "FALSE"
          - "false"
          - "False"
          - ""
        - key: tier
          operator: NotIn
          values:
          - a
          - b
        - key: kubernetes.azure.com/managedby
          operator: NotIn
          values:
          - aks
        - key: kubernetes.io/metadata.name
          operator: In
          values:
          - shop
          - bank
    matchConditions:
      - name: not-asked
        expression: "(!has(object.metadata.annotations) ? '' : 'lictor.dev/connect-inject' in object.metadata.annotations ? object.metadata.annotations['lictor.dev/connect-inject'] : '') == ''"
      - name: has-a-network
        expression: "!has(object.spec.hostNetwork) || !object.spec.hostNetwork"
      - name: not-a-static-pod
        expression: "!has(object.metadata.annotations) || !('kubernetes.io/config.mirror' in object.metadata.annotations)"
      - name: on-linux
        expression: >-
          (!has(object.spec.os) || object.spec.os.name != 'windows')
          && !(has(object.spec.nodeSelector) && 'kubernetes.io/os' in object.spec.nodeSelector
          && object.spec.nodeSelector['kubernetes.io/os'] == 'windows')
  - name: others.injector.lictor.dev
    failurePolicy: Fail
    admissionReviewVersions: [v1]
    clientConfig:
      service: {name: mesh-webhook, namespace: mesh-system, port: 443, path: /mutate/default}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    matchPolicy: Equivalent
    reinvocationPolicy: IfNeeded
    sideEffects: None
    timeoutSeconds: 5
    namespaceSelector:
      matchLabels:
        mesh: "yes"
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values:
          - kube-system
          - kube-public
          - kube-node-lease
          - mesh-system
          - ci
        - key: lictor.dev/connect-inject
          operator: NotIn
          values:
          - "1"
          - t
          - T
          - "TRUE"
          - "true"
          - "True"
          - "0"
          - f
          - F
          - "FALSE"
          - "false"
          - "False"
        - key: tier
          operator: NotIn
          values:
          - a
          - b
        - key: kubernetes.azure.com/managedby
          operator: NotIn
          values:
          - aks
        - key: kubernetes.io/metadata.name
          operator: In
          values:
          - shop
          - bank
    matchConditions:
      - name: not-asked
        expression: "(!has(object.metadata.annotations) ? '' : 'lictor.dev/connect-inject' in object.metadata.annotations ? object.metadata.annotations['lictor.dev/connect-inject'] : '') == ''"
      - name: has-a-network
        expression: "!has(object.spec.hostNetwork) || !object.spec.hostNetwork"
      - name: not-a-static-pod
        expression: "!has(object.metadata.annotations) || !('kubernetes.io/config.mirror' in object.metadata.annotations)"
      - name: on-linux
        expression: >-
          (!has(object.spec.os) || object.spec.os.name != 'windows')
          && !(has(object.spec.nodeSelector) && 'kubernetes.io/os' in object.spec.nodeSelector
          && object.spec.nodeSelector['kubernetes.io/os'] == 'windows')
  # Warns about fields of custom resources that are not applied, about workloads whose pods will be rejected, and about
  # operations that stop the mesh. It changes no object, and is listed here to share the caBundle. Nothing waits for an
  # operator that is down.
  - name: resources.check.lictor.dev
    failurePolicy: Ignore
    admissionReviewVersions: [v1]
    clientConfig:
      service: {name: mesh-webhook, namespace: mesh-system, port: 443, path: /check}
    rules:
      - apiGroups: [consul.hashicorp.com]
        apiVersions: [v1alpha1]
        resources: [exportedservices, ingressgateways, jwtproviders, meshes, peeringacceptors, peeringdialers, proxydefaults, registrations, servicedefaults, serviceintentions, serviceresolvers, servicerouters, servicesplitters, terminatinggateways]
        operations: [CREATE, UPDATE]
        scope: "*"
      - {apiGroups: [apps], apiVersions: [v1], resources: [daemonsets, deployments, statefulsets], operations: [CREATE, UPDATE], scope: Namespaced}
      - {apiGroups: [batch], apiVersions: [v1], resources: [cronjobs, jobs], operations: [CREATE, UPDATE], scope: Namespaced}
      # The match conditions narrow these to the release's own objects.
      - {apiGroups: [""], apiVersions: [v1], resources: [secrets], operations: [UPDATE], scope: Namespaced}
      - {apiGroups: [""], apiVersions: [v1], resources: [namespaces], operations: [DELETE], scope: Cluster}
      # Rejects the edits that would stop a serving Gateway.
      - apiGroups: [gateway.networking.k8s.io]
        apiVersions: ["*"]
        resources: [gatewayclasses, gateways, grpcroutes, httproutes, tcproutes, tlsroutes]
        operations: [UPDATE]
        scope: "*"
      - {apiGroups: [""], apiVersions: [v1], resources: [services], operations: [UPDATE], scope: Namespaced}
    matchConditions:
      - name: only-services-of-gateways
        expression: >-
          request.resource.resource != 'services'
          || has(oldObject.metadata.annotations) && 'lictor.dev/gateway' in oldObject.metadata.annotations
      # Helm marks the Secret of its release before it deletes anything.
      - name: only-the-uninstall
        expression: >-
          request.resource.resource != 'secrets'
          || request.namespace == 'mesh-system' && request.name.startsWith('sh.helm.release.v1.lictor.v')
          && has(object.metadata.labels) && 'status' in object.metadata.labels && object.metadata.labels['status'] == 'uninstalling'
      - name: only-the-release-namespace
        expression: request.resource.resource != 'namespaces' || oldObject.metadata.name == 'mesh-system'
      - name: only-the-server
        expression: >-
          request.resource.resource != 'pods'
          || request.namespace == 'mesh-system' && request.name == 'mesh-server-0'
    matchPolicy: Equivalent
    reinvocationPolicy: Never
    sideEffects: None
    timeoutSeconds: 2
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-node-lease]}
        - {key: kubernetes.azure.com/managedby, operator: NotIn, values: [aks]}
---
# Source: lictor/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: mesh-operator
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
    grafana_dashboard: "1"
    release: "prometheus"
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: lictor
      app.kubernetes.io/instance: lictor
      app.kubernetes.io/component: operator
  podMetricsEndpoints:
    - {port: health, path: /metrics}
---
# Source: lictor/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: mesh-sidecars
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: workloads
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
    grafana_dashboard: "1"
    release: "prometheus"
spec:
  namespaceSelector: {any: true}
  selector:
    matchExpressions:
      - {key: lictor.dev/connect-inject-status, operator: In, values: [injected, gateway]}
  podMetricsEndpoints:
    - {port: prometheus, path: /metrics}
---
# Source: lictor/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: mesh
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
    grafana_dashboard: "1"
    release: "prometheus"
spec:
  groups:
    - name: lictor-servers
      rules:
      - alert: LictorNoLeader
        annotations:
          description: Registrations and other writes fail. Mesh traffic and DNS continue
            with the last known data. Run `lictor doctor` in a server pod to find the
            cause.
          summary: The lictor servers have no leader.
        expr: sum(consul_server_isLeader{job="mesh-server"}) < 1
        for: 1m
        labels:
          severity: critical
      - alert: LictorServersUnhealthy
        annotations:
          description: Run `lictor operator autopilot state` in a server pod to see which
            server is unhealthy.
          summary: A lictor server is unhealthy.
        expr: max(consul_autopilot_healthy{job="mesh-server"}) < 1
        for: 5m
        labels:
          severity: warning
      - alert: LictorNoSpareServer
        annotations:
          summary: The lictor servers will lose their quorum if one more server fails.
        expr: max(consul_autopilot_failure_tolerance{job="mesh-server"}) < 1 and max(consul_raft_peers{job="mesh-server"})
          > 1
        for: 15m
        labels:
          severity: warning
      - alert: LictorSnapshotFailed
        annotations:
          description: The usual cause is a full volume. The Raft log grows until a snapshot
            succeeds.
          summary: '{{ $labels.pod }} cannot write a snapshot.'
        expr: increase(consul_raft_snapshot_failed{job="mesh-server"}[30m]) > 0
        labels:
          severity: warning
      - alert: LictorSlowCommits
        annotations:
          description: A server's disk or network is slow. consul_raft_boltdb_storeLogs
            shows the disk latency.
          summary: Raft commits take more than 500 ms at the 90th percentile.
        expr: max(consul_raft_commitTime{job="mesh-server", quantile="0.9"}) > 500
        for: 10m
        labels:
          severity: warning
      - alert: LictorServerMemory
        annotations:
          description: Raise server.resources.limits.memory. See docs/operations/sizing.md.
          summary: '{{ $labels.pod }} uses more than 80% of its memory limit.'
        expr: max by (namespace, pod) (consul_runtime_sys_bytes{job="mesh-server"}) >
          0.8 * max by (namespace, pod) (kube_pod_container_resource_limits{container="server",
          resource="memory"})
        for: 10m
        labels:
          severity: warning
      - alert: LictorSigningCaExpires
        annotations:
          description: After it expires, new mesh connections fail. Run `lictor doctor`
            in a server pod to see the fix.
          summary: The CA certificate that signs the sidecars' certificates expires within
            30 days.
        expr: min(consul_mesh_active_signing_ca_expiry{job="mesh-server"}) < 30 * 24 *
          3600
        for: 1h
        labels:
          severity: critical
      - alert: LictorAgentCertificateExpires
        annotations:
          description: After it expires, connections to the server fail. Run `lictor doctor`
            in each server pod.
          summary: A TLS certificate of the servers, or its CA, expires within 14 days.
        expr: max(consul_lictor_tls_overdue{job="mesh-server"}) > 0
        for: 5m
        labels:
          severity: critical
    - name: lictor-replication
      rules:
      - alert: LictorReplicationFails
        annotations:
          description: Run `lictor operator replication status` to see the error and its
            fix.
          summary: Replication from the primary datacenter fails.
        expr: max(consul_lictor_replication_errors{job="mesh-server"}) > 0
        for: 5m
        labels:
          severity: critical
      - alert: LictorReplicationLags
        annotations:
          description: Recent changes in the primary datacenter may not be enforced in
            this datacenter.
          summary: Replication of {{ $labels.kind }} lags by more than a minute.
        expr: max by (kind) (consul_lictor_replication_lag_seconds{job="mesh-server"})
          > 60
        labels:
          severity: warning
      - alert: LictorReplicationWarnings
        annotations:
          description: Run `lictor operator replication status` to see the warning and
            its fix.
          summary: This datacenter's policy may differ from the primary's.
        expr: max(consul_lictor_replication_warnings{job="mesh-server"}) > 0
        for: 30m
        labels:
          severity: warning
    - name: lictor-operator
      rules:
      - alert: LictorNobodyRegisters
        annotations:
          description: New pods are not registered, and unready pods stay in DNS answers.
          summary: The lictor operator has no leader.
        expr: absent(lictor_operator_leader == 1)
        for: 2m
        labels:
          severity: critical
      - alert: LictorCatalogStale
        annotations:
          description: DNS and the mesh do not see new pods or changes in pod readiness.
          summary: The operator has not synced the catalog with Kubernetes for five minutes.
        expr: time() - max(lictor_operator_catalog_current_timestamp_seconds) > 300
        labels:
          severity: critical
      - alert: LictorControllerFails
        annotations:
          description: The operator's log shows the errors.
          summary: The operator's controller {{ $labels.controller }} fails repeatedly.
        expr: sum by (controller) (increase(lictor_operator_controller_failures_total[10m]))
          > 3
        for: 10m
        labels:
          severity: warning
      - alert: LictorPodsRefused
        annotations:
          description: The Events of their ReplicaSet, Job or StatefulSet give the reason.
          summary: The webhook rejects pods that it cannot inject.
        expr: sum(increase(lictor_operator_admissions_total{result="refused"}[15m])) >
          0
        labels:
          severity: info
      - alert: LictorPodsWithoutSidecar
        annotations:
          description: Each of these pods has a NotInjected Event. Restart their workloads.
          summary: '{{ $value }} pods should have a sidecar but have none.'
        expr: max(lictor_operator_uninjected_pods) > 0
        for: 10m
        labels:
          severity: warning
      - alert: LictorServerKeysEnd
        annotations:
          description: To replace the CA, follow docs/operations/rotation.md#on-kubernetes.
          summary: The CA for TLS between the servers expires within 60 days.
        expr: min(lictor_operator_server_keys_end_timestamp_seconds) - time() < 60 * 24
          * 3600
        labels:
          severity: warning
      - alert: LictorWebhookCertificateExpires
        annotations:
          description: After it expires, sidecar injection fails. The operator's log shows
            the error.
          summary: The operator has failed to renew the webhook's certificate.
        expr: min(lictor_operator_webhook_certificate_expiry_timestamp_seconds) - time()
          < 6 * 3600
        for: 5m
        labels:
          severity: critical
    - name: lictor-sidecars
      rules:
      - alert: LictorCertificateEnds
        annotations:
          description: The sidecar has failed to renew its certificate. After it expires,
            new mesh connections fail.
          summary: The certificate of {{ $labels.namespace }}/{{ $labels.pod }} expires
            within four hours.
        expr: min by (namespace, pod) (lictor_sidecar_certificate_expiry_timestamp_seconds)
          - time() < 4 * 3600
        for: 5m
        labels:
          severity: critical
      - alert: LictorSidecarCutOff
        annotations:
          description: The sidecar keeps using its last known endpoints and intentions.
          summary: The sidecar of {{ $labels.namespace }}/{{ $labels.pod }} cannot reach
            any server.
        expr: max by (namespace, pod) (lictor_sidecar_server_connected) < 1
        for: 10m
        labels:
          severity: warning
      - alert: LictorConnectionsFail
        annotations:
          summary: More than 5% of the connections to {{ $labels.service }} fail.
        expr: sum by (service) (rate(lictor_sidecar_connections_closed_total{side="outbound",
          result=~"no_endpoints|connect_failed|handshake_failed|identity_refused"}[5m]))
          > 0.05 * sum by (service) (rate(lictor_sidecar_connections_closed_total{side="outbound"}[5m]))
        for: 5m
        labels:
          severity: warning
      - alert: LictorProxyProblem
        annotations:
          description: Run `lictor doctor` in a server pod to see the problem and its
            fix.
          summary: The proxy of {{ $labels.namespace }}/{{ $labels.pod }} reports {{ $labels.code
            }}.
        expr: max by (namespace, pod, code) (lictor_sidecar_problems{verdict!="warning"})
          > 0
        for: 5m
        labels:
          severity: critical
      - alert: LictorGatewayCertificateExpires
        annotations:
          description: Renew the listener's certificate and its chain.
          summary: A certificate of the gateway {{ $labels.namespace }}/{{ $labels.pod
            }} expires within 14 days.
        expr: max by (namespace, pod) (lictor_sidecar_problems{code="certificate_expiring"})
          > 0
        for: 5m
        labels:
          severity: warning
      - alert: LictorRequestsHang
        annotations:
          description: Check the application, and the network to it. See docs/operations/find-errors.md.
          summary: Callers give up more than 10% of their requests to {{ $labels.target
            }} without a response.
        expr: sum by (service, target) ( increase(lictor_sidecar_requests_total{side="outbound",
          target!="none", code="none", result="reset"}[5m])) > clamp_min(0.1 * sum by
          (service, target) (increase(lictor_sidecar_requests_total{side="outbound"}[5m])),
          5)
        for: 5m
        labels:
          severity: warning
      - alert: LictorRequestsFail
        annotations:
          description: Run `lictor top {{ $labels.service }}` in a server pod to see the
            callers, routes and reasons. See docs/operations/find-errors.md.
          summary: More than 1% of the requests to {{ $labels.target }} fail.
        expr: sum by (service, target) ( increase(lictor_sidecar_requests_total{side="outbound",
          target!="none", code="5xx"}[5m]) or increase(lictor_sidecar_requests_total{side="outbound",
          target!="none", result!~"ok|reset|probe|idle_timeout|drained"}[5m])) > clamp_min(0.01
          * sum by (service, target) (increase(lictor_sidecar_requests_total{side="outbound"}[5m])),
          5) or sum by (service, target) ( increase(lictor_sidecar_grpc_responses_total{side="outbound",
          target!="none", grpc_status=~"2|4|12|13|14|15"}[5m])) > clamp_min(0.01 * sum
          by (service, target) (increase(lictor_sidecar_requests_total{side="outbound"}[5m])),
          5)
        for: 5m
        labels:
          severity: warning
---
# Source: lictor/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: mesh-server
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
    grafana_dashboard: "1"
    release: "prometheus"
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: lictor
      app.kubernetes.io/instance: lictor
      app.kubernetes.io/component: server
  endpoints:
    - port: https
      scheme: https
      path: /v1/agent/metrics
      params: {format: [prometheus]}
      tlsConfig:
        ca: {configMap: {name: lictor-roots, key: roots.pem}}
        serverName: server.tokyo.mesh.example
      authorization:
        credentials: {name: metrics, key: token}
---
# Source: lictor/templates/tests/smoke.yaml
# Checks DNS lookups, catalog reads over HTTPS and sidecar injection. If a token is configured, it also checks the KV
# store.
apiVersion: v1
kind: Pod
metadata:
  name: mesh-test
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: test
    team: "platform"
    tier: "1"
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    consul.hashicorp.com/connect-inject: "false"
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  imagePullSecrets:
    - name: registry
    - name: mirror
  nodeSelector:
    kubernetes.io/os: linux
  tolerations:
    - key: mesh
      operator: Exists
  priorityClassName: system-cluster-critical
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  volumes:
    - name: roots
      configMap: {name: lictor-roots}
  # Each step is an init container, because the image has no shell to run commands in sequence.
  initContainers:
    - name: resolve-address
      args: ["resolve","-server=mesh-dns.mesh-system.svc","consul.service.mesh.example","ANY"]
      image: registry.example/lictor/lictor@sha256:0000000000000000000000000000000000000000000000000000000000000000
      imagePullPolicy: Always
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      resources:
        limits:
          memory: 256Mi
        requests:
          cpu: 20m
          memory: 32Mi
      volumeMounts:
        - {name: roots, mountPath: /var/run/lictor, readOnly: true}
      env:
        - {name: CONSUL_HTTP_ADDR, value: "https://mesh-server.mesh-system.svc:8501"}
        - {name: CONSUL_CACERT, value: /var/run/lictor/roots.pem}
        - {name: CONSUL_TLS_SERVER_NAME, value: server.tokyo.mesh.example}
    - name: resolve-srv
      args: ["resolve","-server=mesh-dns.mesh-system.svc","consul.service.mesh.example","SRV"]
      image: registry.example/lictor/lictor@sha256:0000000000000000000000000000000000000000000000000000000000000000
      imagePullPolicy: Always
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      resources:
        limits:
          memory: 256Mi
        requests:
          cpu: 20m
          memory: 32Mi
      volumeMounts:
        - {name: roots, mountPath: /var/run/lictor, readOnly: true}
      env:
        - {name: CONSUL_HTTP_ADDR, value: "https://mesh-server.mesh-system.svc:8501"}
        - {name: CONSUL_CACERT, value: /var/run/lictor/roots.pem}
        - {name: CONSUL_TLS_SERVER_NAME, value: server.tokyo.mesh.example}
    - name: services
      args: ["catalog","services"]
      image: registry.example/lictor/lictor@sha256:0000000000000000000000000000000000000000000000000000000000000000
      imagePullPolicy: Always
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      resources:
        limits:
          memory: 256Mi
        requests:
          cpu: 20m
          memory: 32Mi
      volumeMounts:
        - {name: roots, mountPath: /var/run/lictor, readOnly: true}
      env:
        - {name: CONSUL_HTTP_ADDR, value: "https://mesh-server.mesh-system.svc:8501"}
        - {name: CONSUL_CACERT, value: /var/run/lictor/roots.pem}
        - {name: CONSUL_TLS_SERVER_NAME, value: server.tokyo.mesh.example}
  containers:
    - name: nodes
      args: [catalog, nodes]
      image: registry.example/lictor/lictor@sha256:0000000000000000000000000000000000000000000000000000000000000000
      imagePullPolicy: Always
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      resources:
        limits:
          memory: 256Mi
        requests:
          cpu: 20m
          memory: 32Mi
      volumeMounts:
        - {name: roots, mountPath: /var/run/lictor, readOnly: true}
      env:
        - {name: CONSUL_HTTP_ADDR, value: "https://mesh-server.mesh-system.svc:8501"}
        - {name: CONSUL_CACERT, value: /var/run/lictor/roots.pem}
        - {name: CONSUL_TLS_SERVER_NAME, value: server.tokyo.mesh.example}
