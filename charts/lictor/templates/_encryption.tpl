{{/* Helpers for the key that encrypts the servers' data. The Secret is not part of the release, so no render, rollback
or uninstall changes it. */}}

{{/* Not empty if server.extraConfig names a key file. Like the agent, this ignores case and underscores. */}}
{{- define "lictor.hasOwnKeyFile" -}}
{{- $extra := include "lictor.yaml" (list . "server.extraConfig" .Values.server.extraConfig "map") | fromYaml }}
{{- if toJson $extra | lower | replace "_" "" | regexMatch `"caencryptionkeyfile":"[^"]` }}true{{ end }}
{{- end }}

{{/* The name of the release's own Secret, or nothing if the values supply a key. */}}
{{- define "lictor.ownKeySecret" -}}
{{- $isSupplied := or .Values.server.encryptionKeySecret (include "lictor.hasOwnKeyFile" .) }}
{{- if and (include "lictor.on" (list . .Values.server.enabled)) (not $isSupplied) }}
{{- include "lictor.fullname" . }}-encryption-key
{{- end }}
{{- end }}

{{/* The name of the Secret that the operator creates, or nothing. */}}
{{- define "lictor.generatedKeySecret" -}}
{{- if include "lictor.isStrict" . }}{{ include "lictor.ownKeySecret" . }}{{ end }}
{{- end }}

{{/* The name of the Secret that the servers use if it exists, or nothing. It exists after a rollback from the strict
profile, which leaves the data encrypted. */}}
{{- define "lictor.optionalKeySecret" -}}
{{- if not (include "lictor.isStrict" .) }}{{ include "lictor.ownKeySecret" . }}{{ end }}
{{- end }}

{{/* The name of the Secret that the servers require, or nothing. */}}
{{- define "lictor.encryptionKeySecret" -}}
{{- .Values.server.encryptionKeySecret | default (include "lictor.generatedKeySecret" .) }}
{{- end }}

{{/* The error message if the values conflict or drop the installed key, otherwise empty: (list . LIVE_STATEFULSET). */}}
{{- define "lictor.encryptionKeyError" -}}
{{- $root := index . 0 }}
{{- $named := $root.Values.server.encryptionKeySecret }}
{{- $file := include "lictor.hasOwnKeyFile" $root }}
{{- if and $named $file -}}
server.encryptionKeySecret and connect.ca_encryption_key_file in server.extraConfig are both set: remove one of them
{{- else if not (or $named $file) }}
{{- range dig "spec" "template" "spec" "volumes" list (index . 1 | default dict) }}
{{- if and (eq .name "encryption-key") (ne (dig "secret" "secretName" "" .) (include "lictor.ownKeySecret" $root)) }}
{{- printf "the installed servers need the Secret %[1]s to read their data: set server.encryptionKeySecret=%[1]s" .secret.secretName }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
