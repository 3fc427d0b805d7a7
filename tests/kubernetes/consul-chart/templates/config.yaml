# Stands for the objects that the migration must remove.
apiVersion: v1
kind: ConfigMap
metadata: {name: consul-server-config, namespace: {{ .Release.Namespace }}}
