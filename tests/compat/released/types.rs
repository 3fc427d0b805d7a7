//! The wire types of all released versions. This file stops compiling if one is removed or renamed.

#![expect(unused_imports, reason = "the imports are the check")]

use lictor_api::types::{
    acl::{
        AuthMethod as _, AuthMethodConfig as _, AuthMethodListStub as _, BindingRule as _,
        BootstrapRequest as _, ExpandedToken as _, Link as _, LoginRequest as _, NodeIdentity as _,
        Policy as _, PolicyListStub as _, ReplicationStatus as _, Role as _, ServiceIdentity as _,
        TemplateDescription as _, TemplateVariables as _, TemplatedPolicy as _, Token as _,
    },
    agent::{
        AgentService as _, CheckDefinition as _, ConnectDefinition as _, Member as _,
        ServiceDefinition as _,
    },
    attached_route::{
        AttachedExplanation as _, AttachedRoute as _, AttachedRoutesReport as _, AttachedRule as _,
        BackendShare as _, OverriddenEntry as _,
    },
    catalog::{
        CatalogService as _, ConnectProxyConfig as _, DeregisterRequest as _, ExposeConfig as _,
        ExposePath as _, Locality as _, MeshGatewayConfig as _, Node as _, NodeService as _,
        NodeServiceList as _, NodeServices as _, RegisterRequest as _, ServiceAddress as _,
        ServiceConnect as _, ServiceKind as _, ServicePort as _, TransparentProxyConfig as _,
        Upstream as _, Weights as _,
    },
    claim::{Claim as _, ClaimChanges as _, ClaimError as _, ClaimedBy as _, EndedPod as _},
    config_entry::ext_authz::{ExtAuthz as _, ExtAuthzTarget as _},
    config_entry::kinds::{Field as _, Kind as _, Type as _},
    config_entry::unapplied::{Report as _, UnappliedEntry as _, UnappliedKind as _},
    config_entry::{
        AccessLogs as _, AccessRules as _, ApiGateway as _, ApiGatewayListener as _,
        ApiGatewayTls as _, BoundApiGateway as _, CaProviderInstance as _,
        CertificateReference as _, ChainOverrides as _, ClientRateLimit as _, ConfigEntry as _,
        CookieConfig as _, CorsPolicy as _, EntryStatus as _, EnvoyExtension as _,
        ExportedService as _, ExportedServices as _, ExposePathSettings as _, ExposeSettings as _,
        ExternalAuth as _, ExternalDestination as _, FailoverTarget as _,
        FileSystemCertificate as _, GatewayTls as _, HashPolicy as _, HeaderMatch as _,
        HeaderModifiers as _, HttpFilters as _, HttpHeaderFilter as _, HttpHeaderPermission as _,
        HttpMatch as _, HttpPathMatch as _, HttpPermission as _, HttpResponseFilters as _,
        HttpRoute as _, HttpRouteMatch as _, HttpRouteRule as _, HttpService as _,
        HttpValueMatch as _, HttpsRedirect as _, IncomingHttp as _, IngressDefaults as _,
        IngressGateway as _, IngressListener as _, IngressService as _, IngressServiceTls as _,
        InlineCertificate as _, InstanceRateLimits as _, IntentionAction as _,
        IntentionPermission as _, InvalidEntry as _, JsonWebKeySet as _, JwksCluster as _,
        JwksRetryPolicy as _, JwksTlsCertificates as _, JwtCacheConfig as _, JwtClaim as _,
        JwtForwarding as _, JwtHeaderLocation as _, JwtLocation as _, JwtNamedLocation as _,
        JwtProvider as _, JwtProviderRequirement as _, JwtRequirement as _,
        LeastRequestConfig as _, LinkedService as _, ListenerClients as _, ListenerHeaders as _,
        ListenerPolicy as _, LoadBalancer as _, LocalJwks as _, LocalityPriority as _,
        MeshConfig as _, MeshGatewaySettings as _, MeshHttp as _, MeshPeering as _, MeshTls as _,
        MeshTransparentProxy as _, ParentReference as _, PassiveHealthCheck as _, Permission as _,
        ProxyDefaults as _, QueryParamMatch as _, RateLimits as _, RedirectFilter as _,
        RemoteJwks as _, RequestNormalization as _, ResolverFailover as _, ResolverRedirect as _,
        ResolverSubset as _, ResourceReference as _, RetryBackOff as _, RetryFilter as _,
        RingHashConfig as _, RouteDestination as _, RouteMatch as _, RouteRateLimit as _,
        SdsConfig as _, ServiceConsumer as _, ServiceDefaults as _, ServiceIntentions as _,
        ServiceResolver as _, ServiceRoute as _, ServiceRouter as _, ServiceSplit as _,
        ServiceSplitter as _, SourceIntention as _, StatusCondition as _, StringMap as _,
        TcpRoute as _, TcpService as _, TerminatingGateway as _, TimeoutFilter as _,
        TlsParameters as _, TransparentProxySettings as _, TrustedCa as _, UpstreamConfig as _,
        UpstreamLimits as _, UpstreamSettings as _, UrlRewrite as _, WrittenForm as _,
    },
    connect::{
        AuthorizeRequest as _, AuthorizeResponse as _, BuiltinCaConfig as _, CaConfiguration as _,
        CaRoot as _, CaRootList as _, LeafCert as _,
    },
    coordinate::{Coordinate as _, DatacenterMap as _, Entry as _},
    event::UserEvent as _,
    exec::{ExecEvent as _, ExecJob as _},
    explain::{
        DecidingIntention as _, ExplainedRoute as _, ExplainedSplit as _, ExplainedTarget as _,
        ExternalEndpoints as _, ForwardedRequest as _, GatewayHop as _, IntentionDecision as _,
        RouteExplanation as _,
    },
    gateway::{
        GatewayBackend as _, GatewayExplanation as _, GatewayListener as _, GatewayReport as _,
        GatewayRoute as _, GatewaySplit as _, GatewaySummary as _, PathProblem as _,
        StatusProblem as _, UnusableAuthorizer as _,
    },
    gateway_api::{
        Attachment as _, BackendReference as _, BackendTls as _, CertificateRecord as _,
        ClientValidation as _, ClientsRecord as _, Encoded as _, GatewayRecord as _,
        ListenerProtocol as _, ListenerRecord as _, ObjectName as _, PodGateway as _,
        PolicyRecord as _, Record as _, RecordChanges as _, RecordDigest as _, RecordKey as _,
        RecordKind as _, RecordUpdate as _, RouteRecord as _, RouteRule as _, ServiceParent as _,
    },
    health::{
        CheckServiceNode as _, CheckStatus as _, HealthCheck as _, HealthCheckDefinition as _,
        InvalidCheckStatus as _,
    },
    intention::{
        Intention as _, IntentionAction as _, ServiceIntentions as _, SourceIntention as _,
    },
    join::{
        CreatedJoinToken as _, Enrollment as _, JoinRole as _, JoinToken as _,
        JoinTokenRequest as _, ServerEnrollment as _,
    },
    kubernetes::{
        EndpointProxy as _, EndpointSlice as _, EndpointState as _, NamedPort as _,
        PodSettings as _, PortProtocol as _, PortProtocols as _, RouteChanges as _, RouteName as _,
        RouteUpdate as _, ServiceRoute as _, SliceEndpoint as _,
    },
    kv::KvPair as _,
    observed::{
        Observation as _, PairDecision as _, PairNote as _, Plan as _, PlanRequest as _,
        PlannedChange as _, Suggestion as _,
    },
    operator::{
        AutopilotChange as _, AutopilotConfiguration as _, AutopilotServer as _,
        AutopilotState as _, OperatorHealth as _, RaftConfiguration as _, RaftServer as _,
        ServerHealth as _, ServiceUsage as _, Usage as _,
    },
    peering::{
        CallProblem as _, Consumers as _, EstablishRequest as _, Peering as _, PeeringProblem as _,
        PeeringProblemCode as _, PeeringState as _, RemoteCluster as _, ServiceExport as _,
        StreamStatus as _, TokenRequest as _, TokenResponse as _,
    },
    prepared_query::{
        PreparedQuery as _, QueryDns as _, QueryFailover as _, QueryTarget as _,
        QueryTemplate as _, ServiceQuery as _,
    },
    proxy_problem::{ProblemVerdict as _, ProxyProblem as _, ProxyProblemCode as _},
    rebuild::{
        LastCompleteState as _, NameOwners as _, RebuildRisk as _, RebuildState as _,
        RebuildStatus as _, RecordsLoss as _, StatePosition as _,
    },
    replication::{
        CaReport as _, CaSource as _, DatacenterRole as _, EntryDifference as _, FollowCaPlan as _,
        FollowCaRequest as _, FollowPlan as _, FollowRequest as _, HeldBackEntry as _,
        OtherDatacenter as _, ReplicationProblem as _, ReplicationProgress as _,
        ReplicationReport as _,
    },
    revocation::{
        Cause as _, Revocation as _, RevocationList as _, RevokeRequest as _, TokenProxies as _,
        TokenProxy as _,
    },
    route_memory::OpenRouteLimit as _,
    security_records::{EntriesVersion as _, Origin as _, PodIds as _, SecurityRecords as _},
    session::{ServiceCheck as _, Session as _, SessionBehavior as _},
    traffic::{
        CountedBy as _, Coverage as _, EmptyTarget as _, FailureCount as _, SilentProxy as _,
        TrafficCounts as _, TrafficPoint as _, TrafficProtocol as _, TrafficRow as _,
        TrafficStatus as _, TrafficSummary as _,
    },
    txn::{
        CheckTxnOp as _, KvTxnOp as _, NodeTxnOp as _, ServiceTxnOp as _, TxnError as _, TxnOp as _,
    },
    vault_ca::{VaultAuthMethod as _, VaultCaConfig as _},
};

/// The members that the macros of config entries add, which `json.rs` cannot list.
const _: () = {
    use lictor_api::types::config_entry::{ConfigEntry, MeshConfig, ServiceIntentions, StringMap};

    let _: fn(MeshConfig) -> (String, StringMap) = |entry| (entry.name, entry.meta);
    let _: fn(MeshConfig) -> [u64; 2] = |entry| [entry.create_index, entry.modify_index];
    let _: fn(Box<MeshConfig>) -> ConfigEntry = ConfigEntry::MeshConfig;
    let _: fn(ServiceIntentions) -> ConfigEntry = ConfigEntry::ServiceIntentions;
    let _: fn(serde_json::Value) -> ConfigEntry = ConfigEntry::Document;
};
