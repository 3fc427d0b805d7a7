{{/* Support for values files that were written for Consul's chart. refused.yaml lists the unsupported keys. */}}

{{/* Converts the forms that Consul's chart accepts to the forms that the templates read. */}}
{{- define "lictor.convertConsulValues" -}}
{{- $global := .Values.global }}
{{- $inject := .Values.connectInject }}
{{- range $block := list .Values.server .Values.dns .Values.ui .Values.ui.metrics $inject $inject.metrics .Values.syncCatalog }}
{{- range $key, $value := pick $block "enabled" "defaultEnabled" }}
{{- if has $value (list "true" "false") }}
{{- $_ := set $block $key (eq $value "true") }}
{{- end }}
{{- end }}
{{- end }}
{{- range $block := list $inject .Values.syncCatalog }}
{{- $_ := set $block "enabled" (include "lictor.on" (list $ $block.enabled) | eq "true") }}
{{- end }}
{{- range $block := list $global $inject.cni }}
{{- $_ := set $block "logLevel" ($block.logLevel | default "" | lower) }}
{{- end }}
{{- $_ := set $global "datacenter" (lower $global.datacenter) }}
{{- $_ := set $inject "k8sDenyNamespaces" (compact $inject.k8sDenyNamespaces) }}
{{- $_ := set $inject.transparentProxy "defaultEnabled" ($inject.transparentProxy.defaultEnabled | default false) }}
{{- if eq (toString $global.acls.manageSystemACLs) "false" }}
{{- include "lictor.note" (list . "global.acls.manageSystemACLs is false, but ACLs are always on: clients need a token for everything except catalog reads") }}
{{- end }}
{{- $metrics := .Values.ui.metrics }}
{{- if and (eq (toString $metrics.enabled) "true") (not $metrics.baseURL) }}
{{- $_ := set $metrics "enabled" false }}
{{- include "lictor.note" (list . "ui.metrics.enabled is ignored: it needs ui.metrics.baseURL, the address of your Prometheus") }}
{{- end }}
{{- include "lictor.dropConsulImages" . }}
{{- include "lictor.convertConsulSelectors" . }}
{{- include "lictor.rejectConsulTemplates" . }}
{{- end }}

{{/* Clears the image values that name a Consul or Envoy image, including mirrors and development builds. */}}
{{- define "lictor.dropConsulImages" -}}
{{- range $key, $binary := dict "image" "lictor" "imageK8S" "lictor-operator" "imageConsulDataplane" "lictor-sidecar" }}
{{- $image := get $.Values.global $key | default "" }}
{{- $isConsul := regexMatch "(^|/)((consul|envoy)([-_:@][^/]*)?$|consul-(k8s|dataplane))" $image }}
{{- if and $isConsul (not (contains "lictor" (base $image))) }}
{{- $_ := set $.Values.global $key "" }}
{{- include "lictor.note" (list $ (printf "global.%s is ignored: %q is not a lictor image, so the chart uses %q" $key $image (include "lictor.image" (list $ $binary)))) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Replaces the labels of Consul's pods in scheduling rules. The rules would otherwise match no pod. */}}
{{- define "lictor.convertConsulSelectors" -}}
{{- $app := `(?m)^( *)app: *["']?(consul|\{\{-? *(template|include) "consul\.name" \. *-?\}\})["']? *$` }}
{{- range list "server.affinity" "server.topologySpreadConstraints" "connectInject.affinity" }}
{{- $block := get $.Values.AsMap (splitList "." . | first) }}
{{- $key := splitList "." . | last }}
{{- $rule := get $block $key }}
{{- $text := kindIs "string" $rule | ternary $rule (toYaml $rule) }}
{{- if regexMatch $app $text }}
{{- $text = regexReplaceAll $app $text "${1}app.kubernetes.io/name: lictor" }}
{{- $text = regexReplaceAll `(?m)^( *)release:.*$` $text (printf "${1}app.kubernetes.io/instance: %q" $.Release.Name) }}
{{- $text = regexReplaceAll `(?m)^( *)component: *["']?connect-injector["']?` $text "${1}component: operator" }}
{{- $text = regexReplaceAll `(?m)^( *)component:` $text "${1}app.kubernetes.io/component:" }}
{{- $_ := set $block $key $text }}
{{- include "lictor.note" (list $ (printf "%s selects Consul's pods: the chart replaced the labels with those of lictor's pods" .)) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Rejects YAML strings that call a named template of Consul's chart. The value is cleared, so that the remaining
checks can run. */}}
{{- define "lictor.rejectConsulTemplates" -}}
{{- range $path, $keys := (.Files.Get "values.index.json" | fromJson).blocks }}
{{- $block := $.Values.AsMap }}
{{- range splitList "." $path | compact }}
{{- $block = get (kindIs "map" $block | ternary $block dict) . }}
{{- end }}
{{- range $key := kindIs "map" $block | ternary $keys list }}
{{- $value := get $block $key }}
{{- with and (kindIs "string" $value) (regexFind `(template|include) +"consul\.[A-Za-z]+"` $value) }}
{{- $_ := set $block $key "" }}
{{- include "lictor.reject" (list $ (printf "%s.%s: `%s` exists only in Consul's chart; write the name itself" $path $key .)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Lists the defaults that differ from Consul's chart and that affect this release: (list . VALUES_AS_GIVEN). */}}
{{- define "lictor.noteConsulDefaults" -}}
{{- $root := index . 0 }}
{{- $values := $root.Values }}
{{- $inject := $values.connectInject }}
{{- $servers := include "lictor.on" (list $root $values.server.enabled) }}
{{- $lines := list }}
{{- if and $inject.enabled (kindIs "invalid" (dig "connectInject" "transparentProxy" "defaultEnabled" nil (index . 1))) }}
{{- $lines = append $lines "The transparent proxy is off, so calls to Kubernetes Services bypass mTLS and intentions. To turn it on, set connectInject.transparentProxy.defaultEnabled=true." }}
{{- end }}
{{- if and $servers (not $values.global.acls.manageSystemACLs) }}
{{- $lines = append $lines "ACLs are always on. Clients need a token for everything except catalog reads; see docs/kubernetes/tokens.md." }}
{{- if and $inject.enabled (eq $values.mesh.defaultIntention "deny") }}
{{- $lines = append $lines "Mesh connections are denied by default. To allow them, as Consul does without ACLs, set mesh.defaultIntention=allow." }}
{{- end }}
{{- end }}
{{- if and $servers (not $values.global.tls.enabled) }}
{{- $lines = append $lines (printf "TLS is always on. The API is at https://%s, and port 8500 is closed. The UI also serves only HTTPS." (include "lictor.server" $root)) }}
{{- if and (include "lictor.uiService" $root) $values.ui.ingress.enabled (not (toJson $values.ui.ingress.annotations | lower | contains "https")) }}
{{- $lines = append $lines "The ingress controller must connect to the UI with HTTPS. Most controllers need an entry in ui.ingress.annotations for that." }}
{{- end }}
{{- end }}
{{- if and $inject.enabled $inject.default (eq $inject.failurePolicy "Ignore") }}
{{- $lines = append $lines "Pods start without a sidecar while the operator is down. To reject them instead, set connectInject.failurePolicy=Fail." }}
{{- end }}
{{- if and $servers $inject.enabled $inject.transparentProxy.defaultEnabled (not $values.dns.coredns.manage) }}
{{- $lines = append $lines (printf "Sidecars do not redirect DNS queries. To resolve NAME.virtual.%s in pods, set dns.coredns.manage=true." $values.global.domain) }}
{{- end }}
{{- if and $values.syncCatalog.enabled (not (hasKey $values.syncCatalog "toK8S")) }}
{{- $lines = append $lines "Catalog sync creates no Kubernetes Services. To resolve catalog services in pods, set dns.coredns.manage=true." }}
{{- end }}
{{- if and $servers (eq $values.server.storage "1Gi") }}
{{- $lines = append $lines "Each server's volume has 1Gi instead of 10Gi. To change server.storage, follow docs/kubernetes/upgrade.md." }}
{{- end }}
{{- $_ := set $values.report "differences" $lines }}
{{- end }}
