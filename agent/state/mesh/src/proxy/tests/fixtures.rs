//! States, registrations and compile options that the proxy tests share.

use lictor_api::types::{
    catalog::RegisterRequest,
    connect::{BuiltinCaConfig, CaRoot},
    health::HealthCheck,
};
use lictor_core::{
    fsm::{CaCommand, PreparedQueryCommand},
    state::certificate_authority::PrivateKeyPem,
};

use super::*;

pub(super) const TEST_OPTIONS: CompileOptions<'_> = CompileOptions {
    remote: None,
    datacenter: "dc1",
    default_allow: true,
    is_restricted_by_agent: false,
    upstreams: &[],
    find_query: &find_query,
    supports_transparent: true,
    supports_target_ports: true,
    supports_http: true,
    supports_http_target_ports: true,
    supports_authorization_body: true,
    supports_namespace_wildcards: true,
    supports_sni: true,
    supports_address_guard: true,
    supports_attached_routes: true,
    supports_access_policies: true,
    supports_gateway_tls: true,
    supports_peering: true,
    supports_port_rules: true,
    key_directories: &[],
    node: None,
    viewer: None,
};

pub(super) fn find_query(
    state: &State,
    _: &mut WatchSet,
    name: &str,
) -> Result<FoundQuery, String> {
    let query = state.prepared_queries.find(name).cloned();
    Ok(FoundQuery { query: query.ok_or("Query not found")?, bearer: None })
}

pub(super) fn apply(state: &mut State, command: Command) {
    let index = state.index + 1;
    fsm::apply(state, index, command, &mut ChangedTopics::default());
}

pub(super) fn sidecar_for_service(service: &str, port: u16) -> NodeService {
    let mut proxy = NodeService {
        kind: ServiceKind::ConnectProxy,
        id: format!("{service}-sidecar-proxy").as_str().into(),
        service: format!("{service}-sidecar-proxy").as_str().into(),
        port,
        ..NodeService::default()
    };
    proxy.proxy.destination_service_name = service.to_owned();
    proxy.proxy.local_service_port = 8080;
    proxy
}

pub(super) fn register(state: &mut State, node: &str, service: NodeService, status: CheckStatus) {
    apply(state, register_command(node, service, status));
}

pub(super) fn register_command(node: &str, service: NodeService, status: CheckStatus) -> Command {
    let check = HealthCheck {
        name: format!("check of {}", service.id),
        service_id: service.id.clone(),
        status,
        ..HealthCheck::default()
    };
    Command::Register(Box::new(RegisterRequest {
        node: node.into(),
        address: "10.0.0.1".to_owned(),
        datacenter: "dc1".to_owned(),
        service: Some(service),
        check: Some(check),
        ..RegisterRequest::default()
    }))
}

pub(super) fn state_with_ca() -> State {
    let mut state = State::default();
    let config = BuiltinCaConfig::default();
    let certified = rcgen::generate_simple_self_signed(["root".to_owned()]).unwrap();
    let root = CaRoot { root_cert: certified.cert.pem(), ..CaRoot::default() };
    apply(
        &mut state,
        Command::Ca(Box::new(CaCommand::Initialize {
            cluster_id: "11111111-2222".to_owned(),
            config,
            root,
            signing_key: PrivateKeyPem::new(certified.signing_key.serialize_pem()),
        })),
    );
    state
}

/// Compiles a configuration, and translates it into the messages that a sidecar receives.
pub(super) fn compile_messages(
    state: &State,
    topics: &mut WatchSet,
    subject: Subject<'_>,
    options: CompileOptions<'_>,
) -> Option<StreamMessages> {
    StreamMessages::compile(state, topics, subject, options)
}

pub(super) fn compile(state: &State, proxy: &NodeService) -> StreamMessages {
    compile_messages(state, &mut WatchSet::default(), Subject::Proxy(proxy), TEST_OPTIONS).unwrap()
}

pub(super) fn caller_with_rules(rules: &str) -> Caller {
    let permissions = Permissions::new([&Rules::parse(rules).unwrap()], DefaultPolicy::Deny);
    Caller::new(Principal::Anonymous, Arc::new(permissions))
}

pub(super) fn web_proxy() -> NodeService {
    let mut web = sidecar_for_service("web", 21000);
    web.proxy.upstreams = vec![RegisteredUpstream {
        destination_name: "db".to_owned(),
        local_bind_port: 5000,
        ..RegisteredUpstream::default()
    }];
    web
}

pub(super) fn add_query(state: &mut State, query: Value) {
    let query = wire::from_value(query).unwrap();
    let set = PreparedQueryCommand::Set { query, replaces: false };
    apply(state, Command::PreparedQuery(set));
}

/// Returns `web`'s proxy with these upstreams.
pub(super) fn web_proxy_with_upstreams(upstreams: Value) -> NodeService {
    let mut web = web_proxy();
    web.proxy.upstreams = wire::from_value(upstreams).unwrap();
    web
}
