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
{{- if eq (toString $global.acls.manageSystemACLs) "false" }}
{{- include "lictor.note" (list . "global.acls.manageSystemACLs is false, but ACLs are always on: clients need a token for everything except catalog reads") }}
{{- end }}
{{- $metrics := .Values.ui.metrics }}
{{- if and (eq (toString $metrics.enabled) "true") (not $metrics.baseURL) }}
{{- $_ := set $metrics "enabled" false }}
{{- include "lictor.note" (list . "ui.metrics.enabled is ignored: it needs ui.metrics.baseURL, the address of your Prometheus") }}
{{- end }}
{{- if and $inject.cni.enabled (not $inject.enabled) }}
{{- include "lictor.note" (list . "connectInject.cni.enabled is ignored: it needs connectInject.enabled") }}
{{- end }}
{{- include "lictor.dropConsulImages" . }}
{{- include "lictor.convertConsulSelectors" . }}
{{- include "lictor.rejectConsulTemplates" . }}
{{- end }}

{{/* Notes the namespace settings that have no effect: (list . VALUES_AS_GIVEN). */}}
{{- define "lictor.noteUnusedNamespaces" -}}
{{- $root := index . 0 }}
{{- $inject := $root.Values.connectInject }}
{{- if not $root.Values.global.enableConsulNamespaces }}
{{- if ne (toJson $inject.consulNamespaces) `{"mirroringK8S":true}` }}
{{- include "lictor.note" (list $root "connectInject.consulNamespaces is ignored: it needs global.enableConsulNamespaces") }}
{{- end }}
{{- /* Consul does not read the block either, so its unknown keys are harmless. */}}
{{- $_ := unset ((index . 1).connectInject | default dict) "consulNamespaces" }}
{{- else if not $inject.enabled }}
{{- include "lictor.note" (list $root "global.enableConsulNamespaces is ignored: it needs connectInject.enabled") }}
{{- end }}
{{- end }}

{{/* Clears the image values that have the name of a published Consul or Envoy image, in any registry. */}}
{{- define "lictor.dropConsulImages" -}}
{{- $known := `^(consul(-enterprise|-k8s|-k8s-control-plane|-dataplane)?(-fips)?|envoy(-alpine|-distroless)?)([:@]|$)` }}
{{- range $key, $binary := dict "image" "lictor" "imageK8S" "lictor-operator" "imageConsulDataplane" "lictor-sidecar" }}
{{- $image := get $.Values.global $key | default "" }}
{{- if contains "lictor" (base $image) }}
{{- else if regexMatch $known (base $image) }}
{{- $_ := set $.Values.global $key "" }}
{{- include "lictor.note" (list $ (printf "global.%s is ignored: %q is not a lictor image, so the chart uses %q" $key $image (include "lictor.image" (list $ $binary)))) }}
{{- else if regexMatch `(^|/)(consul|envoy)-` $image }}
{{- include "lictor.note" (list $ (printf "global.%s is used: %q must contain %s; remove the value if it is a build of Consul or Envoy" $key $image $binary)) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Replaces the labels of Consul's pods in scheduling rules. The rules would otherwise match no pod. */}}
{{- define "lictor.convertConsulSelectors" -}}
{{- range $path, $block := pick .Values.AsMap "server" "connectInject" "meshGateway" }}
{{- include "lictor.convertSchedulingRules" (list $ $path $block) }}
{{- end }}
{{- range $path, $block := pick .Values.AsMap "terminatingGateways" "ingressGateways" }}
{{- include "lictor.convertSchedulingRules" (list $ (printf "%s.defaults" $path) ($block.defaults | default dict)) }}
{{- end }}
{{- end }}

{{/* Converts the scheduling rules of one block in place: (list . "PATH" BLOCK). */}}
{{- define "lictor.convertSchedulingRules" -}}
{{- $root := index . 0 }}
{{- $block := index . 2 }}
{{- range $key, $kind := dict "affinity" "map" "topologySpreadConstraints" "slice" }}
{{- $path := printf "%s.%s" (index $ 1) $key }}
{{- $text := get $block $key }}
{{- $text = kindIs "string" $text | ternary $text (toYaml $text) }}
{{- $text = regexReplaceAll `\{\{-?\s*(template|include)\s+"consul\.name"\s+[.$]\s*-?\}\}` $text "consul" }}
{{- /* lictor.rejectConsulTemplates reports calls of Consul's other named templates. */}}
{{- if and (contains "consul" $text) (not (regexMatch `(template|include) +"consul\.` $text)) }}
{{- $parsed := include "lictor.yaml" (list $root $path $text $kind) | indent 2 | printf "rule:\n%s" | fromYaml }}
{{- $original := toJson $parsed }}
{{- include "lictor.convertNestedSelectors" (list $root $path $parsed) }}
{{- $_ := set $block $key $parsed.rule }}
{{- if ne $original (toJson $parsed) }}
{{- include "lictor.note" (list $root (printf "%s selects Consul's pods: the chart replaced the labels with those of lictor's pods" $path)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Converts every labelSelector below a value in place: (list . "KEY" VALUE). */}}
{{- define "lictor.convertNestedSelectors" -}}
{{- $value := index . 2 }}
{{- if or (kindIs "map" $value) (kindIs "slice" $value) }}
{{- range $key, $child := $value }}
{{- $isSelector := and (eq (toString $key) "labelSelector") (kindIs "map" $child) }}
{{- include ($isSelector | ternary "lictor.convertSelector" "lictor.convertNestedSelectors") (list (index $ 0) (index $ 1) $child) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Converts a LabelSelector in place if it selects the label app=consul: (list . "KEY" SELECTOR). */}}
{{- define "lictor.convertSelector" -}}
{{- $root := index . 0 }}
{{- $labels := (index . 2).matchLabels | default dict }}
{{- $expressions := (index . 2).matchExpressions | default list }}
{{- $isConsul := eq (toString $labels.app) "consul" }}
{{- range $expressions }}
{{- if and (eq (toString .key) "app") (eq (toString .operator) "In") (has "consul" (.values | default list)) }}
{{- $isConsul = true }}
{{- if without .values "consul" }}
{{- include "lictor.reject" (list $root (printf "%s selects app in %v, but lictor's pods have no label app: select them in a separate term with app.kubernetes.io/name: lictor, and remove consul from this list" (index $ 1) .values)) }}
{{- end }}
{{- end }}
{{- end }}
{{- if $isConsul }}
{{- $keys := dict "app" "app.kubernetes.io/name" "release" "app.kubernetes.io/instance" "component" "app.kubernetes.io/component" }}
{{- $fixed := dict "app" "lictor" "release" $root.Release.Name }}
{{- range $key, $value := pick $labels "app" "release" "component" }}
{{- $_ := unset $labels $key }}
{{- $_ := set $labels (get $keys $key) (get $fixed $key | default (toString $value | replace "connect-injector" "operator")) }}
{{- end }}
{{- range $expressions }}
{{- $key := toString .key }}
{{- if hasKey $keys $key }}
{{- $_ := set . "key" (get $keys $key) }}
{{- if and (hasKey $fixed $key) (eq (toString .operator) "In") }}
{{- $_ := set . "values" (list (get $fixed $key)) }}
{{- else if .values }}
{{- $_ := set . "values" (toJson .values | replace "connect-injector" "operator" | fromJsonArray) }}
{{- end }}
{{- end }}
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

{{/* Lists the defaults that differ from Consul's chart and that affect this release. */}}
{{- define "lictor.noteConsulDefaults" -}}
{{- $root := . }}
{{- $values := $root.Values }}
{{- $inject := $values.connectInject }}
{{- $servers := include "lictor.on" (list $root $values.server.enabled) }}
{{- $lines := list }}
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
{{- if and $servers $inject.enabled $inject.transparentProxy.defaultEnabled (not $values.dns.coredns.manage) }}
{{- $lines = append $lines (printf "Sidecars do not redirect DNS queries. To resolve NAME.virtual.%s in pods, set dns.coredns.manage=true." $values.global.domain) }}
{{- end }}
{{- if and $values.syncCatalog.enabled (not (hasKey $values.syncCatalog "toK8S")) }}
{{- $lines = append $lines "Catalog sync creates no Kubernetes Services. To resolve catalog services in pods, set dns.coredns.manage=true." }}
{{- end }}
{{- if and $values.global.enableConsulNamespaces $values.syncCatalog.enabled (kindIs "invalid" ($values.syncCatalog.consulNamespaces).mirroringK8S) }}
{{- $lines = append $lines "Catalog sync does not qualify names, so synced services are in the namespace default. See docs/kubernetes/sync.md." }}
{{- end }}
{{- if and $servers (eq $values.server.storage "1Gi") }}
{{- $lines = append $lines "Each server's volume has 1Gi instead of 10Gi. To change server.storage, follow docs/kubernetes/upgrade.md." }}
{{- end }}
{{- $_ := set $values.report "differences" $lines }}
{{- end }}
