# Input of `promtool test rules`. Each check lists all firing alerts, except the one for an absent operator.
rule_files: [rules.json]
tests:
  - name: short-lived agent certificate alerts only while its renewal is overdue
    interval: 1m
    input_series:
      - series: consul_agent_tls_cert_expiry{job="SERVERS"}
        values: 9000-60x120
      - series: consul_lictor_tls_overdue{job="SERVERS"}
        values: 0+0x90 1+0x10 0+0x10
      - series: consul_lictor_tls_overdue{job="other"}
        values: 1+0x120
    promql_expr_test:
      - expr: &firing count by (alertname, pod, target) (ALERTS{alertstate="firing", alertname!="LictorNobodyRegisters"})
        eval_time: 90m
        exp_samples: []
      - expr: *firing
        eval_time: 100m
        exp_samples:
          - {labels: '{alertname="LictorAgentCertificateExpires"}', value: 1}
      - expr: *firing
        eval_time: 110m
        exp_samples: []
  - name: short-lived gateway certificate alerts only when its renewal is overdue
    interval: 1m
    input_series:
      - series: lictor_sidecar_listener_certificate_expiry_timestamp_seconds{pod="edge"}
        values: 9000+0x120
      - series: lictor_sidecar_problems{pod="edge", code="certificate_expiring", verdict="warning"}
        values: 0+0x90 1+0x10
    promql_expr_test:
      - expr: *firing
        eval_time: 90m
        exp_samples: []
      - expr: *firing
        eval_time: 100m
        exp_samples:
          - {labels: '{alertname="LictorGatewayCertificateExpires", pod="edge"}', value: 1}
  - name: webhook certificate is not renewed
    interval: 1m
    input_series:
      - series: lictor_operator_webhook_certificate_expiry_timestamp_seconds
        values: 25200+0x80
    promql_expr_test:
      - expr: *firing
        eval_time: 60m
        exp_samples: []
      - expr: *firing
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="LictorWebhookCertificateExpires"}', value: 1}
  - name: each lasting proxy problem has one alert
    interval: 1m
    input_series:
      - series: lictor_sidecar_problems{pod="closed", code="listener_closed", verdict="broken"}
        values: 1+0x20
      - series: lictor_sidecar_problems{pod="unknown", code="unknown", verdict="unknown"}
        values: 1+0x20
      - series: lictor_sidecar_problems{pod="repaired", code="listener_closed", verdict="broken"}
        values: 1 1 0+0x20
      - series: lictor_sidecar_problems{pod="warned", code="certificate_not_replaced", verdict="warning"}
        values: 1+0x20
      - series: lictor_sidecar_server_connected{pod="cut"}
        values: 0+0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="LictorProxyProblem", pod="closed"}', value: 1}
          - {labels: '{alertname="LictorProxyProblem", pod="unknown"}', value: 1}
          - {labels: '{alertname="LictorSidecarCutOff", pod="cut"}', value: 1}
  - name: only frequent requests without a response count as hanging
    interval: 1m
    input_series:
      - series: lictor_sidecar_requests_total{side="outbound", target="hung", code="none", result="reset"}
        values: 0+12x20
      - series: lictor_sidecar_requests_total{side="outbound", target="hung", code="2xx", result="ok"}
        values: 0+88x20
      - series: lictor_sidecar_requests_total{side="outbound", target="rare", code="none", result="reset"}
        values: 0+8x20
      - series: lictor_sidecar_requests_total{side="outbound", target="rare", code="2xx", result="ok"}
        values: 0+92x20
      - series: lictor_sidecar_requests_total{side="outbound", target="quiet", code="none", result="reset"}
        values: 0+0.5x20
      - series: lictor_sidecar_requests_total{side="outbound", target="stream", code="2xx", result="reset"}
        values: 0+50x20
      - series: lictor_sidecar_requests_total{side="outbound", target="none", code="none", result="reset"}
        values: 0+50x20
      - series: lictor_sidecar_requests_total{side="inbound", target="inbound", code="none", result="reset"}
        values: 0+50x20
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="LictorRequestsHang", target="hung"}', value: 1}
