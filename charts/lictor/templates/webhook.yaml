{{- $name := include "lictor.fullname" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-webhook
  namespace: {{ .Release.Namespace }}
  labels: {{- include "lictor.labels" (list . "operator") | nindent 4 }}
spec:
  {{- with include "lictor.families" . }}
  {{- . | nindent 2 }}
  {{- end }}
  selector: {{- include "lictor.selector" (list . "operator") | nindent 4 }}
  ports:
    - {name: webhook, port: 443, targetPort: webhook}
---
# The operator maintains caBundle. While the operator is down, the API server rejects only the pods that would get a
# sidecar. The release's namespace and kube-system are never selected, so the chart's own pods can always start.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-injector
  labels: {{- include "lictor.labels" (list . "operator") | nindent 4 }}
  annotations:
    # Stops AKS from editing the selectors, which already exclude its namespaces. Argo CD would keep reverting those
    # edits, and Helm 4 would refuse to upgrade.
    admissions.enforcer/disabled: "true"
{{- /* Label values that Go parses as true or false. The webhook rejects the pods of a namespace with another value. */}}
{{- $yes := list "1" "t" "T" "TRUE" "true" "True" }}
{{- $no := list "0" "f" "F" "FALSE" "false" "False" }}
{{- $notOn := append $no "" }}
{{- $consul := .Values.connectInject.consulAnnotations }}
{{- /* For namespaces without a valid lictor.dev label, Consul's label decides, and then the chart's default. */}}
{{- $others := list }}
{{- if .Values.connectInject.default }}
{{- $others = append $others (dict "key" "lictor.dev/connect-inject" "operator" "NotIn" "values" (concat $yes $no)) }}
{{- if $consul }}
{{- $others = append $others (dict "key" "consul.hashicorp.com/connect-inject" "operator" "NotIn" "values" $no) }}
{{- end }}
{{- else if $consul }}
{{- $others = append $others (dict "key" "lictor.dev/connect-inject" "operator" "DoesNotExist") }}
{{- $others = append $others (dict "key" "consul.hashicorp.com/connect-inject" "operator" "Exists") }}
{{- $others = append $others (dict "key" "consul.hashicorp.com/connect-inject" "operator" "NotIn" "values" $notOn) }}
{{- else }}
{{- /* Selects no namespace. Removing the webhook would fail, because server-side apply keeps its caBundle. */}}
{{- $others = append $others (dict "key" "kubernetes.io/metadata.name" "operator" "DoesNotExist") }}
{{- end }}
webhooks:
  - name: injector.lictor.dev
    failurePolicy: Fail
    {{- include "lictor.injector" (list . "/mutate" list) | nindent 4 }}
      # Every annotation value except false goes to the webhook, which rejects invalid values.
      - name: asked
        expression: "!({{ include "lictor.injectSays" . }} in ['', '{{ join "', '" $no }}'])"
  - name: namespaces.injector.lictor.dev
    failurePolicy: {{ .Values.connectInject.failurePolicy }}
    {{- $labeled := list (dict "key" "lictor.dev/connect-inject" "operator" "Exists") (dict "key" "lictor.dev/connect-inject" "operator" "NotIn" "values" $notOn) }}
    {{- include "lictor.injector" (list . "/mutate/default" $labeled) | nindent 4 }}
      {{- include "lictor.injectable" . | nindent 6 }}
  - name: others.injector.lictor.dev
    failurePolicy: {{ .Values.connectInject.failurePolicy }}
    {{- include "lictor.injector" (list . "/mutate/default" $others) | nindent 4 }}
      {{- include "lictor.injectable" . | nindent 6 }}
  # Warns about fields of custom resources that are not applied, about workloads whose pods will be rejected, and about
  # operations that stop the mesh. It changes no object, and is listed here to share the caBundle. Nothing waits for an
  # operator that is down.
  - name: resources.check.lictor.dev
    failurePolicy: Ignore
    admissionReviewVersions: [v1]
    clientConfig:
      service: {name: {{ $name }}-webhook, namespace: {{ .Release.Namespace }}, port: 443, path: /check}
    rules:
      - apiGroups: [consul.hashicorp.com]
        apiVersions: [v1alpha1]
        resources: [exportedservices, ingressgateways, jwtproviders, meshes, peeringacceptors, peeringdialers, proxydefaults, registrations, servicedefaults, serviceintentions, serviceresolvers, servicerouters, servicesplitters, terminatinggateways]
        operations: [CREATE, UPDATE]
        scope: "*"
      {{- if .Values.connectInject.enabled }}
      - {apiGroups: [apps], apiVersions: [v1], resources: [daemonsets, deployments, statefulsets], operations: [CREATE, UPDATE], scope: Namespaced}
      - {apiGroups: [batch], apiVersions: [v1], resources: [cronjobs, jobs], operations: [CREATE, UPDATE], scope: Namespaced}
      # The match conditions narrow these to the release's own objects.
      - {apiGroups: [""], apiVersions: [v1], resources: [secrets], operations: [UPDATE], scope: Namespaced}
      - {apiGroups: [""], apiVersions: [v1], resources: [namespaces], operations: [DELETE], scope: Cluster}
      {{- if include "lictor.hasOneServer" . }}
      - {apiGroups: [""], apiVersions: [v1], resources: [pods/eviction], operations: [CREATE], scope: Namespaced}
      {{- end }}
      {{- end }}
    {{- if .Values.gatewayAPI.enabled }}
      # Rejects the edits that would stop a serving Gateway.
      - apiGroups: [gateway.networking.k8s.io]
        apiVersions: ["*"]
        resources: [gatewayclasses, gateways, grpcroutes, httproutes, tcproutes, tlsroutes]
        operations: [UPDATE]
        scope: "*"
      - {apiGroups: [""], apiVersions: [v1], resources: [services], operations: [UPDATE], scope: Namespaced}
    {{- else if .Values.gatewayAPI.meshRoutes }}
      # Rejects the edits that would stop a serving route.
      - {apiGroups: [gateway.networking.k8s.io], apiVersions: ["*"], resources: [grpcroutes, httproutes], operations: [UPDATE], scope: Namespaced}
    {{- end }}
    matchConditions:
      - name: only-services-of-gateways
        expression: >-
          request.resource.resource != 'services'
          || has(oldObject.metadata.annotations) && 'lictor.dev/gateway' in oldObject.metadata.annotations
      # Helm marks the Secret of its release before it deletes anything.
      - name: only-the-uninstall
        expression: >-
          request.resource.resource != 'secrets'
          || request.namespace == '{{ .Release.Namespace }}' && request.name.startsWith('sh.helm.release.v1.{{ .Release.Name }}.v')
          && has(object.metadata.labels) && 'status' in object.metadata.labels && object.metadata.labels['status'] == 'uninstalling'
      - name: only-the-release-namespace
        expression: request.resource.resource != 'namespaces' || oldObject.metadata.name == '{{ .Release.Namespace }}'
      - name: only-the-server
        expression: >-
          request.resource.resource != 'pods'
          || request.namespace == '{{ .Release.Namespace }}' && request.name == '{{ $name }}-server-0'
    matchPolicy: Equivalent
    reinvocationPolicy: Never
    sideEffects: None
    timeoutSeconds: 2
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-node-lease]}
        - {key: kubernetes.azure.com/managedby, operator: NotIn, values: [aks]}

{{- /* Fields that all webhooks share, ending with the key of the match conditions: (list . "PATH" NAMESPACES). */}}
{{- define "lictor.injector" }}
{{- $root := index . 0 }}
{{- $inject := $root.Values.connectInject }}
{{- $selector := include "lictor.namespaceSelector" $root | fromYaml }}
{{- $named := dict "key" "kubernetes.io/metadata.name" "operator" "NotIn" "values" (include "lictor.excludedNamespaces" $root | fromYamlArray) }}
{{- $namespaces := concat (list $named) (index . 2) ($selector.matchExpressions | default list) }}
{{- if not (and $inject.enabled $inject.k8sAllowNamespaces) }}
{{- /* Every namespace has the label, so this selects none. */}}
{{- $namespaces = append $namespaces (dict "key" "kubernetes.io/metadata.name" "operator" "DoesNotExist") }}
{{- else if not (has "*" $inject.k8sAllowNamespaces) }}
{{- $namespaces = append $namespaces (dict "key" "kubernetes.io/metadata.name" "operator" "In" "values" $inject.k8sAllowNamespaces) }}
{{- end -}}
admissionReviewVersions: [v1]
clientConfig:
  service: {name: {{ include "lictor.fullname" $root }}-webhook, namespace: {{ $root.Release.Namespace }}, port: 443, path: {{ index . 1 }}}
rules:
  - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
matchPolicy: Equivalent
reinvocationPolicy: IfNeeded
sideEffects: None
timeoutSeconds: 5
namespaceSelector:
  {{- with $selector.matchLabels }}
  matchLabels: {{- toYaml . | nindent 4 }}
  {{- end }}
  matchExpressions: {{- toYaml $namespaces | nindent 4 }}
matchConditions:
{{- end }}

{{- /* CEL expression for the value of a pod annotation, or ''. The prefix lictor.dev/ takes precedence. */}}
{{- define "lictor.injectSays" -}}
(!has(object.metadata.annotations) ? '' : 'lictor.dev/connect-inject' in object.metadata.annotations ? object.metadata.annotations['lictor.dev/connect-inject'] :
{{- if .Values.connectInject.consulAnnotations }} 'consul.hashicorp.com/connect-inject' in object.metadata.annotations ? object.metadata.annotations['consul.hashicorp.com/connect-inject'] :
{{- end }} '')
{{- end }}

{{- /* Match conditions for pods without the annotation. Pods that cannot get a sidecar skip the webhook. */}}
{{- define "lictor.injectable" -}}
- name: not-asked
  expression: "{{ include "lictor.injectSays" . }} == ''"
- name: has-a-network
  expression: "!has(object.spec.hostNetwork) || !object.spec.hostNetwork"
- name: not-a-static-pod
  expression: "!has(object.metadata.annotations) || !('kubernetes.io/config.mirror' in object.metadata.annotations)"
- name: on-linux
  expression: >-
    (!has(object.spec.os) || object.spec.os.name != 'windows')
    && !(has(object.spec.nodeSelector) && 'kubernetes.io/os' in object.spec.nodeSelector
    && object.spec.nodeSelector['kubernetes.io/os'] == 'windows')
{{- end }}
