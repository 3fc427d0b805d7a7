//! Names the objects that a command changes, without their values.

use std::{collections::BTreeMap, sync::Arc};

use lictor_api::types::{
    acl::{Link, NodeIdentity, ServiceIdentity, TemplatedPolicy},
    config_entry::{ConfigEntry, IntentionAction, SERVICE_INTENTIONS, SourceIntention},
};
use lictor_core::{
    fsm::{
        AclCommand, ClaimCommand, Command, ConfigEntryCommand, HolderCommand, IntentionCommand,
        JoinCommand, KvCommand, Operation, PeeringCommand, PreparedQueryCommand, SessionCommand,
        txn::{CatalogVerb, KvVerb},
    },
    state::{State, acl::StoredToken},
};
use lictor_telemetry::audit::{
    Action::{Delete, Set},
    Object, Text,
};

pub(super) fn of(command: &Command, state: impl FnOnce() -> Arc<State>) -> Vec<Object> {
    match command {
        Command::Kv(command) => vec![of_kv(command)],
        Command::Transaction(all) => {
            all.iter().filter(|it| !it.is_read()).map(of_operation).collect()
        }
        Command::Register(it) => {
            let service = it.service.iter().map(|it| Object {
                new: it.service.as_str().into(),
                ..Set.on("instance", it.id.as_str())
            });
            let checks =
                it.check.iter().chain(&it.checks).map(|it| Set.on("check", it.check_id.as_str()));
            [Set.on("node", it.node.as_str())].into_iter().chain(service).chain(checks).collect()
        }
        Command::Deregister(it) => {
            match (it.node.as_str(), it.service_id.as_str(), it.check_id.as_str()) {
                (node, "", "") => vec![Delete.on("node", node)],
                (node, "", id) => vec![Delete.on("check", &format!("{node}/{id}"))],
                (node, id, _) => vec![Delete.on("instance", &format!("{node}/{id}"))],
            }
        }
        Command::ConfigEntry(command) => of_entry(command, &state()),
        Command::Intention(command) => vec![of_intention(command, &state())],
        Command::Acl(command) => of_acl(command, &state()),
        Command::Holder(command) => match &**command {
            HolderCommand::DeleteTokens { deletion, .. } => of_acl(deletion, &state()),
            HolderCommand::Record(_) | HolderCommand::Merge(_) => Vec::new(),
        },
        Command::Session(command) => match &**command {
            SessionCommand::Create(it) => vec![Set.on("session", &it.id)],
            SessionCommand::Destroy { id } => vec![Delete.on("session", id)],
            SessionCommand::Expire(_) => Vec::new(),
        },
        Command::PreparedQuery(PreparedQueryCommand::Set { query, .. }) => {
            vec![Set.on("query", &query.name)]
        }
        Command::Join(command) => match &**command {
            JoinCommand::CreateToken { token, .. } => vec![Object {
                new: token.token.role.name().into(),
                ..Set.on("join-token", &token.token.id)
            }],
            JoinCommand::DeleteToken(id) => vec![Delete.on("join-token", id)],
            JoinCommand::Admit { .. } | JoinCommand::ExtendNodeToken { .. } => Vec::new(),
        },
        Command::Peering(command) => Vec::from_iter(of_peering(command)),
        Command::Claim(command) => of_claims(command),
        Command::VirtualAddress(it) => vec![Set.on("virtual-address", &it.service)],
        Command::GatewayRecords(it) => {
            let updated = it.updated.iter().map(|it| (Set, &it.key));
            let all = updated.chain(it.removed.iter().map(|it| (Delete, it)));
            all.map(|(action, key)| action.on("gateway-record", &key.to_string())).collect()
        }
        Command::ServiceRoutes(it) => {
            let updated = it.updated.iter().map(|it| (Set, &it.route.namespace, &it.route.name));
            let all = updated.chain(it.removed.iter().map(|it| (Delete, &it.namespace, &it.name)));
            all.map(|(action, namespace, name)| {
                action.on("service-route", &format!("{namespace}/{name}"))
            })
            .collect()
        }
        // The request's path names the object.
        Command::PreparedQuery(PreparedQueryCommand::Delete { .. })
        | Command::Autopilot(_)
        | Command::Ca(_)
        | Command::Cluster(_)
        | Command::Coordinate(_)
        | Command::ObservedCalls(_)
        | Command::Replication(_)
        | Command::Restore(_)
        | Command::SetAccessDefaults(_)
        | Command::SetSecurityProfile(_) => Vec::new(),
    }
}

fn of_peering(command: &PeeringCommand) -> Option<Object> {
    match command {
        PeeringCommand::Invite { name, .. } => Some(Set.on("peering", name)),
        PeeringCommand::Establish(row) => Some(Set.on("peering", &row.name)),
        PeeringCommand::Delete { name } => Some(Delete.on("peering", name)),
        _ => None,
    }
}

fn of_kv(command: &KvCommand) -> Object {
    match command {
        KvCommand::Set { key, .. }
        | KvCommand::CheckAndSet { key, .. }
        | KvCommand::Lock { key, .. }
        | KvCommand::Unlock { key, .. } => Set.on("key", key),
        KvCommand::Delete { key } | KvCommand::CheckAndDelete { key, .. } => Delete.on("key", key),
        KvCommand::DeleteTree { prefix } => Delete.on("key-prefix", prefix),
    }
}

fn of_operation(operation: &Operation) -> Object {
    let action = |verb: &CatalogVerb| {
        if matches!(verb, CatalogVerb::Delete | CatalogVerb::DeleteCas) { Delete } else { Set }
    };
    match operation {
        Operation::Kv(it) => match it.verb {
            KvVerb::DeleteTree => Delete.on("key-prefix", &it.key),
            KvVerb::Delete | KvVerb::DeleteCas => Delete.on("key", &it.key),
            _ => Set.on("key", &it.key),
        },
        Operation::Node { verb, node } => action(verb).on("node", node.name.as_str()),
        Operation::Service { verb, service, .. } => Object {
            new: service.service.as_str().into(),
            ..action(verb).on("instance", service.id.as_str())
        },
        Operation::Check { verb, check } => action(verb).on("check", check.check_id.as_str()),
    }
}

fn of_claims(command: &ClaimCommand) -> Vec<Object> {
    let (made, gone) = match command {
        ClaimCommand::Update(it) => (&it.made[..], &it.gone[..]),
        ClaimCommand::Set(it) => (std::slice::from_ref(it), &[][..]),
        ClaimCommand::Release(service) => return vec![Delete.on("claim", service)],
    };
    let made = made
        .iter()
        .map(|it| Object { new: it.namespace.as_str().into(), ..Set.on("claim", &it.service) });
    made.chain(gone.iter().map(|it| Delete.on("namespace-claims", it))).collect()
}

fn stored_sources<'a>(state: &'a State, destination: &str) -> &'a [SourceIntention] {
    state.config_entries.intentions_for(destination).map_or(&[], |it| &it.sources)
}

/// Lists the unchanged sources too, because a concurrent write may have changed them.
fn of_entry(command: &ConfigEntryCommand, state: &State) -> Vec<Object> {
    let (action, kind, name, sources) = match command {
        ConfigEntryCommand::Upsert { entry: ConfigEntry::ServiceIntentions(it), .. } => {
            (Set, SERVICE_INTENTIONS, &*it.name, &it.sources[..])
        }
        ConfigEntryCommand::Upsert { entry, .. } => (Set, entry.kind(), entry.name(), &[][..]),
        ConfigEntryCommand::Delete { kind, name, .. } => (Delete, &**kind, &**name, &[][..]),
    };
    let mut objects = vec![action.on(kind, name)];
    if kind == SERVICE_INTENTIONS {
        let mut old =
            BTreeMap::from_iter(stored_sources(state, name).iter().map(|it| (&it.name, it)));
        objects.extend(
            sources.iter().map(|it| intention(&it.name, name, old.remove(&it.name), Some(it))),
        );
        objects.extend(old.values().map(|it| intention(&it.name, name, Some(it), None)));
    }
    objects
}

fn of_intention(command: &IntentionCommand, state: &State) -> Object {
    let (source, destination, new) = match command {
        IntentionCommand::Upsert { destination, source } => {
            (&source.name, destination, Some(source))
        }
        IntentionCommand::Delete { destination, source } => (source, destination, None),
    };
    let old =
        stored_sources(state, destination).iter().find(|it| it.name.eq_ignore_ascii_case(source));
    intention(source, destination, old, new)
}

/// Omits the HTTP permissions, because a header's value may be a secret.
fn intention(
    source: &str,
    destination: &str,
    old: Option<&SourceIntention>,
    new: Option<&SourceIntention>,
) -> Object {
    let object = new.map_or(Delete, |_| Set).on("intention", &format!("{source} => {destination}"));
    let [old, new] = [old, new].map(|it| match it.map(|it| it.action) {
        None => Text::default(),
        Some(Some(IntentionAction::Allow)) => "allow".into(),
        Some(Some(IntentionAction::Deny)) => "deny".into(),
        Some(None) => "permissions".into(),
    });
    Object { old, new, ..object }
}

fn of_acl(command: &AclCommand, state: &State) -> Vec<Object> {
    let acl = &state.acl;
    vec![match command {
        AclCommand::Bootstrap { token, .. }
        | AclCommand::CreateInitialToken { token }
        | AclCommand::SetToken { token, .. }
        | AclCommand::Login { token, .. } => of_token(token, state),
        AclCommand::DeleteTokens(all) => {
            // An unknown accessor ID may be a secret.
            return all
                .iter()
                .filter(|it| acl.token(it).is_some())
                .map(|it| Delete.on("token", it))
                .collect();
        }
        AclCommand::SetPolicy { policy, .. } => Set.on("policy", &policy.name),
        AclCommand::DeletePolicy(id) => Delete.on("policy", &policy_name(state, id)),
        AclCommand::SetRole { role: it, .. } => Object {
            grants: grants(
                state,
                &it.policies,
                &it.service_identities,
                &it.node_identities,
                &it.templated_policies,
            ),
            ..Set.on("role", &it.name)
        },
        AclCommand::DeleteRole(id) => Delete.on("role", acl.role(id).map_or(id, |it| &it.name)),
        AclCommand::SetAuthMethod(it) => Set.on("auth-method", &it.name),
        AclCommand::DeleteAuthMethod(name) => Delete.on("auth-method", name),
        AclCommand::SetBindingRule { rule, .. } => Object {
            grants: vec![format!("{}:{}", rule.bind_type, rule.bind_name).into()],
            ..Set.on("binding-rule", &rule.id)
        },
        AclCommand::DeleteBindingRule(id) => Delete.on("binding-rule", id),
    }]
}

fn of_token(StoredToken { token: it, .. }: &StoredToken, state: &State) -> Object {
    let mut grants = grants(
        state,
        &it.policies,
        &it.service_identities,
        &it.node_identities,
        &it.templated_policies,
    );
    let roles =
        it.roles.iter().map(|link| state.acl.role(&link.id).map_or(&link.id, |it| &it.name));
    grants.extend(roles.map(|it| format!("role:{it}").into()));
    Object { grants, ..Set.on("token", &it.accessor_id) }
}

fn grants(
    state: &State,
    policies: &[Link],
    services: &[ServiceIdentity],
    nodes: &[NodeIdentity],
    templates: &[TemplatedPolicy],
) -> Vec<Text> {
    let policies = policies.iter().map(|link| policy_name(state, &link.id));
    let templates = templates.iter().map(|it| match &it.template_variables {
        Some(variables) => format!("templated-policy:{}:{}", it.template_name, variables.name),
        None => format!("templated-policy:{}", it.template_name),
    });
    (policies.map(|it| format!("policy:{it}")))
        .chain(services.iter().map(|it| format!("service:{}", it.service_name)))
        .chain(nodes.iter().map(|it| format!("node:{}", it.node_name)))
        .chain(templates)
        .map(Text::from)
        .collect()
}

fn policy_name(state: &State, id: &str) -> String {
    state.acl.policy(id).map_or_else(|| id.to_owned(), |it| it.name.clone())
}
