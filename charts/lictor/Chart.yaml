apiVersion: v2
name: lictor
description: A Consul-compatible service mesh
type: application
version: 0.5.0
appVersion: 0.5.0
# Native sidecar containers need 1.29. The chart is tested on 1.33 and newer.
kubeVersion: ">=1.29.0-0"
keywords: [service mesh, service discovery, mTLS, DNS, Consul]
annotations:
  artifacthub.io/license: Apache-2.0
  artifacthub.io/category: networking
  artifacthub.io/images: |
    - name: lictor
      image: localhost/lictor:0.5.0
    - name: lictor-sidecar
      image: localhost/lictor-sidecar:0.5.0
    - name: lictor-operator
      image: localhost/lictor-operator:0.5.0
  artifacthub.io/links: |
    - name: Annotations, custom resources and API, as Consul documents them
      url: https://developer.hashicorp.com/consul/docs
  artifacthub.io/changes: |
    - kind: security
      description: Injected pods use the transparent proxy by default. Running pods change at their next restart.
    - kind: security
      description: connectInject.failurePolicy is Fail by default.
    - kind: changed
      description: server.caBackup and server.identifyCallers are on by default.
    - kind: added
      description: The roles view, edit and admin cover the custom resources.
    - kind: fixed
      description: The servers still start after a rollback from the strict profile.
  artifacthub.io/crds: |
    - kind: ServiceIntentions
      version: v1alpha1
      name: serviceintentions.consul.hashicorp.com
      displayName: Service intentions
      description: Allows or denies connections to a service
    - kind: GatewayAccessPolicy
      version: v1alpha1
      name: gatewayaccesspolicies.lictor.dev
      displayName: Gateway access policy
      description: Networks, rate limits, JWTs and external authorization for Gateways and routes
    - kind: JWTProvider
      version: v1alpha1
      name: jwtproviders.consul.hashicorp.com
      displayName: JWT provider
      description: An issuer of JSON Web Tokens that intentions can require
    - kind: ServiceDefaults
      version: v1alpha1
      name: servicedefaults.consul.hashicorp.com
      displayName: Service defaults
      description: Protocol, timeouts and limits of a service
    - kind: ProxyDefaults
      version: v1alpha1
      name: proxydefaults.consul.hashicorp.com
      displayName: Proxy defaults
      description: Default settings for all sidecars
    - kind: ServiceResolver
      version: v1alpha1
      name: serviceresolvers.consul.hashicorp.com
      displayName: Service resolver
      description: Subsets and failover of a service
    - kind: ServiceSplitter
      version: v1alpha1
      name: servicesplitters.consul.hashicorp.com
      displayName: Service splitter
      description: Traffic splitting between services
    - kind: ServiceRouter
      version: v1alpha1
      name: servicerouters.consul.hashicorp.com
      displayName: Service router
      description: HTTP routing by path, header or method
    - kind: Mesh
      version: v1alpha1
      name: meshes.consul.hashicorp.com
      displayName: Mesh
      description: Settings for the whole mesh
    - kind: Registration
      version: v1alpha1
      name: registrations.consul.hashicorp.com
      displayName: Registration
      description: A service that runs outside of the cluster
    - kind: TerminatingGateway
      version: v1alpha1
      name: terminatinggateways.consul.hashicorp.com
      displayName: Terminating gateway
      description: Links services outside the mesh to a terminating gateway
    - kind: IngressGateway
      version: v1alpha1
      name: ingressgateways.consul.hashicorp.com
      displayName: Ingress gateway
      description: Listeners of an ingress gateway, and the services behind them
