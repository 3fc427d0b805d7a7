---
# Source: lictor/templates/operator.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: lictor-operator
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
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
# Source: lictor/templates/cleanup-rbac.yaml
# Permissions for the operator's cleanup after an uninstall. An annotation makes `helm uninstall` keep these objects.
# The operator removes its changes outside the release first, and these objects last. It removes the annotation
# beforehand, to detect whether a new installation has taken the objects over. The patch verb that this needs grants
# no additional permissions.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: lictor-operator
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
automountServiceAccountToken: false
---
# Source: lictor/templates/server-rbac.yaml
# Servers review ServiceAccount tokens, publish the mesh root certificates and look up the other servers. External
# servers need the same permissions.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: lictor-server
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
automountServiceAccountToken: false
---
# Source: lictor/templates/server-rbac.yaml
# Configuration for external servers, as a printf format. Kubernetes adds the API server's CA and a token to this
# Secret. docs/kubernetes/vms.md has the command that combines the three.
apiVersion: v1
kind: Secret
metadata:
  name: lictor-server
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations:
    kubernetes.io/service-account.name: lictor-server
    helm.sh/resource-policy: keep
type: kubernetes.io/service-account-token
data:
  config: ewogICJhZGRyZXNzZXMiOiB7CiAgICAiZ3JwY190bHMiOiAiMC4wLjAuMCIsCiAgICAiaHR0cHMiOiAiMC4wLjAuMCIKICB9LAogICJrdWJlcm5ldGVzIjogewogICAgImNhX2NlcnQiOiAlWzFdcSwKICAgICJob3N0IjogImh0dHBzOi8va3ViZXJuZXRlcy5leGFtcGxlOjY0NDMiLAogICAgIm5hbWVzcGFjZSI6ICJtZXNoLXN5c3RlbSIsCiAgICAib3BlcmF0b3Jfc2VydmljZV9hY2NvdW50IjogIm1lc2gtc3lzdGVtL2xpY3Rvci1vcGVyYXRvciIsCiAgICAicmVxdWlyZV9jaGVja3BvaW50IjogdHJ1ZSwKICAgICJzZXJ2aWNlX2FjY291bnRfand0IjogJVsyXXEKICB9LAogICJwb3J0cyI6IHsKICAgICJncnBjX3RscyI6IDg1MDMsCiAgICAiaHR0cHMiOiA4NTAxCiAgfSwKICAidGxzIjogewogICAgImF1dG8iOiB0cnVlLAogICAgImF1dG9fbmFtZXMiOiBbCiAgICAgICJtZXNoLmV4YW1wbGUiCiAgICBdLAogICAgImdycGMiOiB7CiAgICAgICJ2ZXJpZnlfaW5jb21pbmciOiBmYWxzZQogICAgfQogIH0KfQ==
---
# Source: lictor/templates/operator.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: lictor-operator
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
data:
  operator.json: |
    {
      "cluster": "",
      "datacenter": "dc1",
      "dns": {
        "manage": false
      },
      "domain": "consul",
      "fullname": "lictor",
      "inject": {
        "adminNamespaces": [],
        "allowByDefault": false,
        "allowedNamespaces": [],
        "closedNamespaces": [],
        "default": false,
        "excludedNamespaces": [
          "local-path-storage",
          "longhorn-system",
          "openebs",
          "rook-ceph",
          "gke-managed-cim",
          "gmp-system"
        ],
        "ignoreConsulAnnotations": false,
        "namespaceSelector": "kubernetes.azure.com/managedby notin (aks),!openshift.io/cluster-monitoring",
        "namespaceSuffix": false
      },
      "logJson": false,
      "logLevel": "info",
      "namespace": "mesh-system",
      "servers": {
        "external": true,
        "grpc": "mesh.example:8503,[2001:db8::1]:8503",
        "https": [
          "mesh.example:8501",
          "[2001:db8::1]:8501"
        ],
        "makeKeys": false,
        "name": "mesh.example"
      },
      "sidecar": {
        "concurrency": 0,
        "image": "localhost/lictor-sidecar:0.5.0",
        "imagePullPolicy": "",
        "imagePullSecrets": [],
        "lifecycle": {
          "drainListeners": true,
          "gracefulPort": 20600,
          "gracefulShutdownPath": "/graceful_shutdown",
          "gracefulStartupPath": "/graceful_startup",
          "shutdownGracePeriodSeconds": 30
        },
        "livenessFailureSeconds": 0,
        "logJson": false,
        "logLevel": "info",
        "metrics": {
          "address": "::",
          "enabled": false,
          "merging": false,
          "path": "/metrics",
          "port": 20200
        },
        "postQuantum": true,
        "resources": {
          "limits": {
            "memory": "64Mi"
          },
          "requests": {
            "cpu": "10m",
            "memory": "16Mi"
          }
        },
        "runAsUser": null,
        "startupFailureSeconds": 600,
        "transparentProxy": {
          "enabled": false,
          "overwriteProbes": true
        }
      },
      "syncCatalog": {
        "allowedNamespaces": [],
        "clusterIpServices": true,
        "default": true,
        "deniedNamespaces": [
          "kube-system",
          "kube-public"
        ],
        "enabled": false,
        "loadBalancerEndpoints": false,
        "namespaceSuffix": true,
        "node": "",
        "nodePortSyncType": "ExternalFirst",
        "prefix": "",
        "tag": "k8s"
      },
      "webhook": {
        "listen": "[::]:9443"
      }
    }
---
# Source: lictor/templates/operator.yaml
# The operator records here when namespaces turn injection on, so that it never replaces their older pods.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lictor-injection-history
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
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
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
data:
  roots.pem: "-----BEGIN CERTIFICATE-----\n-----END CERTIFICATE-----\n"
---
# Source: lictor/templates/cleanup-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: mesh-system:lictor-cleanup
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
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
    resourceNames: [mesh-system-lictor-injector]
    verbs: [delete]
  # Delete the cleanup objects. This role is removed together with its binding.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterrolebindings]
    resourceNames: ["mesh-system:lictor-cleanup"]
    verbs: [patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings]
    resourceNames: [lictor-cleanup, "mesh-system:lictor-cleanup-dns"]
    verbs: [patch, delete]
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [lictor-operator], verbs: [patch]}
  # Delete the objects that let external servers review the operator's token.
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [lictor-server], verbs: [patch, delete]}
---
# Source: lictor/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: mesh-system:lictor-operator
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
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
    resourceNames: [mesh-system-lictor-injector]
    verbs: [get, list, watch, patch]
  # Detect another lictor release in the cluster.
  - {apiGroups: [admissionregistration.k8s.io], resources: [mutatingwebhookconfigurations], verbs: [list]}
  # Make the release's namespace the owner of the release's objects outside that namespace. The patch verb grants no
  # additional permissions. OpenShift requires the delete verb to change an object's owner.
  - {apiGroups: [""], resources: [namespaces], resourceNames: [mesh-system], verbs: [get]}
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles, clusterrolebindings]
    resourceNames: ["mesh-system:lictor-operator","mesh-system:lictor-server","mesh-system:lictor-cleanup"]
    verbs: [patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles]
    resourceNames: ["mesh-system:lictor-view", "mesh-system:lictor-edit"]
    verbs: [patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings]
    resourceNames: ["mesh-system:lictor-operator-dns", "mesh-system:lictor-cleanup-dns"]
    verbs: [patch, delete]
  # Transparent proxy routes and catalog sync need the endpoints of Services.
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  # Report problems as Events.
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [create]}
---
# Source: lictor/templates/server-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: mesh-system:lictor-server
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
rules:
  - {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
---
# Source: lictor/templates/user-rbac.yaml
# Kubernetes adds these rules to its roles view, edit and admin.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: mesh-system:lictor-view
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: user-role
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
  name: mesh-system:lictor-edit
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: user-role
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
  name: mesh-system:lictor-cleanup
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "mesh-system:lictor-cleanup"}
subjects:
  - {kind: ServiceAccount, name: lictor-operator, namespace: mesh-system}
---
# Source: lictor/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: mesh-system:lictor-operator
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "mesh-system:lictor-operator"}
subjects:
  - {kind: ServiceAccount, name: lictor-operator, namespace: mesh-system}
---
# Source: lictor/templates/server-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: mesh-system:lictor-server
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "mesh-system:lictor-server"}
subjects:
  - {kind: ServiceAccount, name: lictor-server, namespace: mesh-system}
---
# Source: lictor/templates/cleanup-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: lictor-cleanup
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
rules:
  # Detect an uninstall.
  - {apiGroups: [apps], resources: [deployments], resourceNames: [lictor-operator], verbs: [get]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [lictor-server], verbs: [get]}
  - {apiGroups: [""], resources: [services], resourceNames: [lictor-webhook], verbs: [get]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-operator], verbs: [get]}
  # Delete the objects that the operator created: the webhook CA, the server keys and the lease.
  - {apiGroups: [""], resources: [secrets], resourceNames: [lictor-operator-webhook-ca, lictor-server-keys], verbs: [get, delete]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [lictor-operator], verbs: [delete]}
  # Delete the operator's ServiceAccount, as the last step. This role and its binding are removed together with it.
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [lictor-operator], verbs: [delete]}
---
# Source: lictor/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: lictor-operator
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
rules:
  # Store the webhook CA. resourceNames can restrict create, because a server-side apply request names its object.
  - {apiGroups: [""], resources: [secrets], resourceNames: [lictor-operator-webhook-ca], verbs: [get, list, watch, create, patch, update]}
  # Create the server TLS CA and gossip key if they are missing, and detect servers that run with other keys.
  - {apiGroups: [""], resources: [secrets], resourceNames: [lictor-server-keys], verbs: [get, create, patch]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [lictor-server], verbs: [get]}
  # Annotate the StatefulSet, so that Kubernetes retries the creation of missing server pods.
  - {apiGroups: [apps], resources: [statefulsets/status], resourceNames: [lictor-server], verbs: [patch]}
  # Record when namespaces turn injection on.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-injection-history], verbs: [get, patch]}
  # Record the owners of service names for a rebuild.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-checkpoint], verbs: [get, patch]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-security-records], verbs: [get, patch]}
  # Leader election. resourceNames cannot restrict an ordinary create request.
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [lictor-operator], verbs: [get, update]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
---
# Source: lictor/templates/server-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: lictor-server
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
rules:
  # The leader watches the ConfigMap. Server-side apply recreates it if it was deleted.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-roots], verbs: [create, get, list, patch, watch]}
  # A starting server detects lost or older data.
  - {apiGroups: [""], resources: [configmaps], resourceNames: [lictor-checkpoint], verbs: [get]}
---
# Source: lictor/templates/cleanup-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: lictor-cleanup
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: cleanup
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
  annotations: {helm.sh/resource-policy: keep}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: lictor-cleanup}
subjects:
  - {kind: ServiceAccount, name: lictor-operator, namespace: mesh-system}
---
# Source: lictor/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: lictor-operator
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: lictor-operator}
subjects:
  - {kind: ServiceAccount, name: lictor-operator, namespace: mesh-system}
---
# Source: lictor/templates/server-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: lictor-server
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: server
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: lictor-server}
subjects:
  - {kind: ServiceAccount, name: lictor-server, namespace: mesh-system}
---
# Source: lictor/templates/webhook.yaml
apiVersion: v1
kind: Service
metadata:
  name: lictor-webhook
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  selector:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
  ports:
    - {name: webhook, port: 443, targetPort: webhook}
---
# Source: lictor/templates/operator.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: lictor-operator
  namespace: mesh-system
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: lictor-0.5.0
spec:
  replicas: 2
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
      annotations:
        lictor.dev/config-checksum: e9cd8d11c7224c65120247dfcf970d0507b1def485bd8876ddfe278ddce89184
        consul.hashicorp.com/connect-inject: "false"
        example.com/a: b
    spec:
      serviceAccountName: lictor-operator
      automountServiceAccountToken: true
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      # After an uninstall, the operator needs time to remove its changes outside the release.
      terminationGracePeriodSeconds: 60
      nodeSelector:
        kubernetes.io/os: linux
      affinity:
        nodeAffinity: {}
      tolerations:
        - effect: NoExecute
          key: node.kubernetes.io/not-ready
          operator: Exists
          tolerationSeconds: 30
        - effect: NoExecute
          key: node.kubernetes.io/unreachable
          operator: Exists
          tolerationSeconds: 30
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: lictor
              app.kubernetes.io/instance: lictor
              app.kubernetes.io/component: operator
      containers:
        - name: operator
          image: localhost/lictor-operator:0.5.0
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          ports:
            - {name: webhook, containerPort: 9443}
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
          configMap: {name: lictor-operator}
        # The token with which the operator authenticates to the servers.
        - name: identity
          projected:
            sources:
              - serviceAccountToken: {audience: lictor, expirationSeconds: 3600, path: token}
---
# Source: lictor/templates/webhook.yaml
# The operator maintains caBundle. While the operator is down, the API server rejects only the pods that would get a
# sidecar. The release's namespace and kube-system are never selected, so the chart's own pods can always start.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: mesh-system-lictor-injector
  labels:
    app.kubernetes.io/name: lictor
    app.kubernetes.io/instance: lictor
    app.kubernetes.io/component: operator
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
      service: {name: lictor-webhook, namespace: mesh-system, port: 443, path: /mutate}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    matchPolicy: Equivalent
    reinvocationPolicy: IfNeeded
    sideEffects: None
    timeoutSeconds: 5
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values:
          - kube-system
          - kube-public
          - kube-node-lease
          - mesh-system
          - local-path-storage
          - longhorn-system
          - openebs
          - rook-ceph
          - gke-managed-cim
          - gmp-system
        - key: kubernetes.azure.com/managedby
          operator: NotIn
          values:
          - aks
        - key: openshift.io/cluster-monitoring
          operator: DoesNotExist
    matchConditions:
      # Every annotation value except false goes to the webhook, which rejects invalid values.
      - name: asked
        expression: "!((!has(object.metadata.annotations) ? '' : 'lictor.dev/connect-inject' in object.metadata.annotations ? object.metadata.annotations['lictor.dev/connect-inject'] : 'consul.hashicorp.com/connect-inject' in object.metadata.annotations ? object.metadata.annotations['consul.hashicorp.com/connect-inject'] : '') in ['', '0', 'f', 'F', 'FALSE', 'false', 'False'])"
  - name: namespaces.injector.lictor.dev
    failurePolicy: Fail
    admissionReviewVersions: [v1]
    clientConfig:
      service: {name: lictor-webhook, namespace: mesh-system, port: 443, path: /mutate/default}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    matchPolicy: Equivalent
    reinvocationPolicy: IfNeeded
    sideEffects: None
    timeoutSeconds: 5
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values:
          - kube-system
          - kube-public
          - kube-node-lease
          - mesh-system
          - local-path-storage
          - longhorn-system
          - openebs
          - rook-ceph
          - gke-managed-cim
          - gmp-system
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
        - key: kubernetes.azure.com/managedby
          operator: NotIn
          values:
          - aks
        - key: openshift.io/cluster-monitoring
          operator: DoesNotExist
    matchConditions:
      - name: not-asked
        expression: "(!has(object.metadata.annotations) ? '' : 'lictor.dev/connect-inject' in object.metadata.annotations ? object.metadata.annotations['lictor.dev/connect-inject'] : 'consul.hashicorp.com/connect-inject' in object.metadata.annotations ? object.metadata.annotations['consul.hashicorp.com/connect-inject'] : '') == ''"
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
      service: {name: lictor-webhook, namespace: mesh-system, port: 443, path: /mutate/default}
    rules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
    matchPolicy: Equivalent
    reinvocationPolicy: IfNeeded
    sideEffects: None
    timeoutSeconds: 5
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values:
          - kube-system
          - kube-public
          - kube-node-lease
          - mesh-system
          - local-path-storage
          - longhorn-system
          - openebs
          - rook-ceph
          - gke-managed-cim
          - gmp-system
        - key: lictor.dev/connect-inject
          operator: DoesNotExist
        - key: consul.hashicorp.com/connect-inject
          operator: Exists
        - key: consul.hashicorp.com/connect-inject
          operator: NotIn
          values:
          - "0"
          - f
          - F
          - "FALSE"
          - "false"
          - "False"
          - ""
        - key: kubernetes.azure.com/managedby
          operator: NotIn
          values:
          - aks
        - key: openshift.io/cluster-monitoring
          operator: DoesNotExist
    matchConditions:
      - name: not-asked
        expression: "(!has(object.metadata.annotations) ? '' : 'lictor.dev/connect-inject' in object.metadata.annotations ? object.metadata.annotations['lictor.dev/connect-inject'] : 'consul.hashicorp.com/connect-inject' in object.metadata.annotations ? object.metadata.annotations['consul.hashicorp.com/connect-inject'] : '') == ''"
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
      service: {name: lictor-webhook, namespace: mesh-system, port: 443, path: /check}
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
          || request.namespace == 'mesh-system' && request.name == 'lictor-server-0'
    matchPolicy: Equivalent
    reinvocationPolicy: Never
    sideEffects: None
    timeoutSeconds: 2
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-node-lease]}
        - {key: kubernetes.azure.com/managedby, operator: NotIn, values: [aks]}
