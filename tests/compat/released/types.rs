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
    catalog::{
        CatalogService as _, ConnectProxyConfig as _, DeregisterRequest as _, ExposeConfig as _,
        ExposePath as _, Locality as _, MeshGatewayConfig as _, Node as _, NodeService as _,
        NodeServiceList as _, NodeServices as _, RegisterRequest as _, ServiceAddress as _,
        ServiceConnect as _, ServiceKind as _, ServicePort as _, TransparentProxyConfig as _,
        Upstream as _, Weights as _,
    },
    claim::{Claim as _, ClaimChanges as _, ClaimError as _, ClaimedBy as _, EndedPod as _},
    config_entry::unapplied::{Report as _, UnappliedEntry as _, UnappliedKind as _},
    config_entry::{
        ConfigEntry as _, IntentionAction as _, IntentionPermission as _, InvalidEntry as _,
        ServiceIntentions as _, SourceIntention as _, StringMap as _, ext_authz::ExtAuthz as _,
        ext_authz::ExtAuthzTarget as _, kinds::Field as _, kinds::Kind as _, kinds::Type as _,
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
        IntentionDecision as _, RouteExplanation as _,
    },
    health::{
        CheckServiceNode as _, CheckStatus as _, HealthCheck as _, HealthCheckDefinition as _,
        InvalidCheckStatus as _,
    },
    health::{
        CheckStatus as _, HealthCheck as _, HealthCheckDefinition as _, InvalidCheckStatus as _,
    },
    intention::{
        Intention as _, IntentionAction as _, ServiceIntentions as _, SourceIntention as _,
    },
    kubernetes::{
        EndpointProxy as _, EndpointSlice as _, EndpointState as _, NamedPort as _,
        PodSettings as _, RouteChanges as _, RouteName as _, RouteUpdate as _, ServiceRoute as _,
        SliceEndpoint as _,
    },
    kv::KvPair as _,
    operator::{
        AutopilotChange as _, AutopilotConfiguration as _, AutopilotServer as _,
        AutopilotState as _, OperatorHealth as _, RaftConfiguration as _, RaftServer as _,
        ServerHealth as _, ServiceUsage as _, Usage as _,
    },
    prepared_query::{
        PreparedQuery as _, QueryDns as _, QueryFailover as _, QueryTarget as _,
        QueryTemplate as _, ServiceQuery as _,
    },
    session::{ServiceCheck as _, Session as _, SessionBehavior as _},
    txn::{
        CheckTxnOp as _, KvTxnOp as _, NodeTxnOp as _, ServiceTxnOp as _, TxnError as _, TxnOp as _,
    },
    vault_ca::{VaultAuthMethod as _, VaultCaConfig as _},
};
