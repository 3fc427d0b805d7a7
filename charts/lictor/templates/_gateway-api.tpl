{{/* Values of the Gateway API, including Consul's blocks connectInject.apiGateway and apiGateway. */}}

{{/* Completes and checks .Values.gatewayAPI in place: (list . VALUES_AS_GIVEN). */}}
{{- define "lictor.prepareGatewayAPI" -}}
{{- $root := index . 0 }}
{{- $given := index . 1 }}
{{- $values := $root.Values.AsMap }}
{{- $api := $values.gatewayAPI }}
{{- range $source := list (list "connectInject.apiGateway" $values.connectInject $given.connectInject) (list "apiGateway" $values $given) }}
{{- $path := first $source }}
{{- $block := (index $source 1).apiGateway | default dict | deepCopy }}
{{- include "lictor.withoutNulls" $block }}
{{- $isUsed := false }}
{{- if or (not $block) (eq (toString $block.enabled) "false") }}
{{- else if eq (toString $api.enabled) "false" }}
{{- include "lictor.note" (list $root (printf "%s is ignored: gatewayAPI.enabled is false" $path)) }}
{{- else if not (or $api.enabled $block.manageExternalCRDs (omit $block "manageExternalCRDs" "manageNonStandardCRDs")) }}
{{- /* Releases without gateways often have this block only to keep Consul from installing the CRDs. */}}
{{- include "lictor.note" (list $root (printf "%s configures no gateway, so the Gateway API stays off; to use it, set gatewayAPI.enabled=true" $path)) }}
{{- else if and (ne $path "apiGateway") (not $values.connectInject.enabled) }}
{{- include "lictor.note" (list $root (printf "%s is ignored: it needs connectInject.enabled" $path)) }}
{{- else }}
{{- $isUsed = true }}
{{- if not $api.enabled }}
{{- $_ := set $api "enabled" true }}
{{- include "lictor.note" (list $root (printf "%s turns on the Gateway API, so the operator may read all Secrets and ConfigMaps, and manage all Deployments; to prevent this, set gatewayAPI.enabled=false" $path)) }}
{{- end }}
{{- include "lictor.convertConsulGateway" (list $root $path $block) }}
{{- end }}
{{- /* The keys of an unused block need no errors or notes. */}}
{{- range $isUsed | ternary list (rest $source) }}
{{- $_ := unset (. | default dict) "apiGateway" }}
{{- end }}
{{- end }}
{{- if kindIs "invalid" $api.meshRoutes }}
{{- $_ := set $api "meshRoutes" (eq (toString $api.enabled) "true") }}
{{- end }}
{{- if $api.enabled }}
{{- include "lictor.checkGatewayReplicas" $root }}
{{- range $key, $types := dict "loadBalancerClass" "LoadBalancer" "loadBalancerSourceRanges" "LoadBalancer" "externalTrafficPolicy" "LoadBalancer or NodePort" }}
{{- if and (get $api.service $key) (not (contains $api.service.type $types)) }}
{{- include "lictor.reject" (list $root (printf "gatewayAPI.service.%s has no effect on the type %s: remove it, or set gatewayAPI.service.type to %s" $key $api.service.type $types)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Copies the settings in one of Consul's blocks to gatewayAPI: (list . "PATH" BLOCK). */}}
{{- define "lictor.convertConsulGateway" -}}
{{- $root := index . 0 }}
{{- $path := index . 1 }}
{{- $block := index . 2 }}
{{- $defaults := ($root.Files.Get "values.index.json" | fromJson).defaults.gatewayAPI }}
{{- $class := $block.managedGatewayClass | default dict }}
{{- $classPath := printf "%s.managedGatewayClass" $path }}
{{- /* Each row is the source path, the key below gatewayAPI, and the value. */}}
{{- $rows := list }}
{{- if eq (toString $class.enabled) "false" }}
{{- $rows = append $rows (list (printf "%s.enabled" $classPath) "classNames" list) }}
{{- $class = dict }}
{{- else if eq $path "apiGateway" }}
{{- $rows = append $rows (list "the GatewayClass consul-api-gateway" "classNames" (append $defaults.classNames "consul-api-gateway")) }}
{{- end }}
{{- with $class.serviceType }}
{{- $rows = append $rows (list (printf "%s.serviceType" $classPath) "service.type" .) }}
{{- end }}
{{- range $key, $target := dict "defaultInstances" "replicas" "minInstances" "minReplicas" "maxInstances" "maxReplicas" }}
{{- with get ($class.deployment | default dict) $key }}
{{- $rows = append $rows (list (printf "%s.deployment.%s" $classPath $key) $target .) }}
{{- end }}
{{- end }}
{{- /* Consul starts a Gateway with at least minInstances pods. */}}
{{- if and ($class.deployment).minInstances (not ($class.deployment).defaultInstances) (eq (int $root.Values.gatewayAPI.replicas) 1) }}
{{- $rows = append $rows (list (printf "%s.deployment.minInstances" $classPath) "replicas" $class.deployment.minInstances) }}
{{- end }}
{{- range list
  (list "nodeSelector" "nodeSelector" $class.nodeSelector "map")
  (list "tolerations" "tolerations" $class.tolerations "slice")
  (list "copyAnnotations.service.annotations" "copiedAnnotations" (($class.copyAnnotations).service).annotations "slice") }}
{{- $source := printf "%s.%s" $classPath (first .) }}
{{- $target := index . 1 }}
{{- with include "lictor.yaml" (list $root $source (index . 2) (index . 3)) }}
{{- $rows = append $rows (list $source $target (indent 2 . | printf "value:\n%s" | fromYaml).value) }}
{{- end }}
{{- end }}
{{- range list (list $classPath $class) (list $path $block) }}
{{- $source := printf "%s.resources" (first .) }}
{{- with include "lictor.resources" (last .).resources }}
{{- $rows = append $rows (list $source "resources" (mergeOverwrite (deepCopy $defaults.resources) (fromYaml .))) }}
{{- end }}
{{- end }}
{{- range $rows }}
{{- include "lictor.setGatewayValue" (concat (list $root $defaults) .) }}
{{- end }}
{{- end }}

{{/* Sets a key below gatewayAPI, unless it already differs from its default: (list . DEFAULTS "SOURCE" "KEY" VALUE). */}}
{{- define "lictor.setGatewayValue" -}}
{{- $block := (index . 0).Values.gatewayAPI }}
{{- $defaults := index . 1 }}
{{- $keys := splitList "." (index . 3) }}
{{- range initial $keys }}
{{- $block = get $block . }}
{{- $defaults = get $defaults . }}
{{- end }}
{{- $current := index $block (last $keys) | toJson }}
{{- if has $current (list "null" (index $defaults (last $keys) | toJson)) }}
{{- $_ := set $block (last $keys) (index . 4) }}
{{- else if ne $current (toJson (index . 4)) }}
{{- include "lictor.note" (list (index . 0) (printf "%s is ignored: gatewayAPI.%s takes precedence" (index . 2) (index . 3))) }}
{{- end }}
{{- end }}

{{- define "lictor.checkGatewayReplicas" -}}
{{- $api := .Values.gatewayAPI }}
{{- $replicas := int $api.replicas }}
{{- $min := int $api.minReplicas | default $replicas }}
{{- $max := int $api.maxReplicas | default $replicas }}
{{- if or (lt $replicas $min) (gt $replicas $max) }}
{{- $names := or .Values.apiGateway .Values.connectInject.apiGateway | empty | ternary "" " (in Consul's values: minInstances, defaultInstances and maxInstances)" }}
{{- include "lictor.reject" (list . (printf "gatewayAPI.replicas is %d, but minReplicas is %d and maxReplicas is %d: set minReplicas <= replicas <= maxReplicas%s" $replicas $min $max $names)) }}
{{- end }}
{{- end }}

{{/* The operator's setting gatewayApi, as JSON. The operator does not start with a value of the wrong type, and the
schema cannot check the content of a YAML string. All scalars are therefore converted here. */}}
{{- define "lictor.gatewayConfig" -}}
{{- $api := .Values.gatewayAPI }}
{{- $copied := list }}
{{- range $api.copiedAnnotations }}
{{- $copied = append $copied (include "lictor.gatewayText" (list "gatewayAPI.copiedAnnotations" .)) }}
{{- end }}
{{- $tolerations := list }}
{{- range include "lictor.yaml" (list . "gatewayAPI.tolerations" $api.tolerations "slice") | fromYamlArray }}
{{- if or (not (kindIs "map" .)) (omit . "key" "operator" "value" "effect" "tolerationSeconds") }}
{{- fail (printf "gatewayAPI.tolerations has the entry %s: use a map with the keys key, operator, value, effect and tolerationSeconds" (toJson .)) }}
{{- end }}
{{- $toleration := include "lictor.gatewayTexts" (list $ "gatewayAPI.tolerations" .) | fromJson }}
{{- with $toleration.tolerationSeconds }}
{{- if not (regexMatch "^-?[0-9]{1,15}$" .) }}
{{- fail (printf "gatewayAPI.tolerations has the tolerationSeconds %q: use a whole number" .) }}
{{- end }}
{{- $_ := set $toleration "tolerationSeconds" (atoi .) }}
{{- end }}
{{- $tolerations = append $tolerations $toleration }}
{{- end }}
{{- $config := dict
  "enabled" true
  "meshRoutes" $api.meshRoutes
  "classNames" $api.classNames
  "replicas" (int $api.replicas)
  "resources" (include "lictor.resources" $api.resources | fromYaml)
  "serviceType" $api.service.type
  "serviceAnnotations" (include "lictor.gatewayTexts" (list . "gatewayAPI.service.annotations" $api.service.annotations) | fromJson)
  "copiedAnnotations" $copied
  "nodeSelector" (include "lictor.gatewayTexts" (list . "gatewayAPI.nodeSelector" $api.nodeSelector) | fromJson)
  "tolerations" $tolerations }}
{{- range $key, $bound := pick $api "minReplicas" "maxReplicas" }}
{{- if $bound }}
{{- $_ := set $config $key (int $bound) }}
{{- end }}
{{- end }}
{{- range $key, $value := merge (pick $api "priorityClassName") (pick $api.service "loadBalancerClass" "externalTrafficPolicy" "loadBalancerSourceRanges") }}
{{- if $value }}
{{- $_ := set $config $key $value }}
{{- end }}
{{- end }}
{{- toJson $config }}
{{- end }}

{{/* Converts a map, or a YAML string with a map, to a JSON map of strings: (list . "KEY" VALUE). */}}
{{- define "lictor.gatewayTexts" -}}
{{- $texts := dict }}
{{- range $name, $value := include "lictor.yaml" (append . "map") | fromYaml }}
{{- if not (kindIs "invalid" $value) }}
{{- $_ := set $texts $name (include "lictor.gatewayText" (list (index $ 1) $value)) }}
{{- end }}
{{- end }}
{{- toJson $texts }}
{{- end }}

{{/* Converts a scalar to a string: (list "KEY" VALUE). */}}
{{- define "lictor.gatewayText" -}}
{{- $value := index . 1 }}
{{- if has (kindOf $value) (list "map" "slice" "invalid") }}
{{- fail (printf "%s contains %s: use a string" (index . 0) (toJson $value)) }}
{{- end }}
{{- kindIs "string" $value | ternary $value (toJson $value) }}
{{- end }}
