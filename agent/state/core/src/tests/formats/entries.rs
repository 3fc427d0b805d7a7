//! Golden tests for Raft log entries. The golden file has every kind of command, as encoded by the
//! version that introduced the command.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{
    assert_contains_golden_fields, decode_hex, encode_hex, format_byte_arrays_as_strings,
    is_golden_file_update_enabled, read_golden_file, samples, write_golden_file,
};
use crate::{
    fsm::{
        self, AclCommand, CaCommand, ClaimCommand, Command, ConfigEntryCommand, CoordinateCommand,
        HolderCommand, IntentionCommand, JoinCommand, KvCommand, ObservedCallsCommand, Operation,
        PeeringCommand, PreparedQueryCommand, ReplicationCommand, RestoreCommand, SessionCommand,
        txn::{CatalogVerb, KvVerb},
    },
    state::{State, watch::ChangedTopics},
};

const GOLDEN_FILE: &str = "entries.txt";

/// Defines a function that returns the name of an enum variant, and a constant that lists all of
/// those names. After a variant is added to the enum, the tests fail to compile until it is listed
/// here.
macro_rules! variants {
    ($function:ident, $list:ident, $type:ty: $($pattern:pat => $name:literal,)*) => {
        const $list: &[&str] = &[$($name),*];
        fn $function(value: &$type) -> &'static str {
            match value {
                $($pattern => $name,)*
            }
        }
    };
}

variants! { command, COMMANDS, Command:
    Command::Register(_) => "Register",
    Command::Deregister(_) => "Deregister",
    Command::Kv(_) => "Kv",
    Command::ConfigEntry(_) => "ConfigEntry",
    Command::Intention(_) => "Intention",
    Command::Ca(_) => "Ca",
    Command::Session(_) => "Session",
    Command::Transaction(_) => "Transaction",
    Command::Restore(_) => "Restore",
    Command::Autopilot(_) => "Autopilot",
    Command::Coordinate(_) => "Coordinate",
    Command::Acl(_) => "Acl",
    Command::Claim(_) => "Claim",
    Command::Cluster(_) => "Cluster",
    Command::PreparedQuery(_) => "PreparedQuery",
    Command::VirtualAddress(_) => "VirtualAddress",
    Command::ServiceRoutes(_) => "ServiceRoutes",
    Command::ObservedCalls(_) => "ObservedCalls",
    Command::Replication(_) => "Replication",
    Command::GatewayRecords(_) => "GatewayRecords",
    Command::SetSecurityProfile(_) => "SetSecurityProfile",
    Command::SetAccessDefaults(_) => "SetAccessDefaults",
    Command::Holder(_) => "Holder",
    Command::Join(_) => "Join",
    Command::Peering(_) => "Peering",
}
variants! { peering, PEERING, PeeringCommand:
    PeeringCommand::Invite { .. } => "Peering.Invite",
    PeeringCommand::Establish(_) => "Peering.Establish",
    PeeringCommand::ExchangeSecret { .. } => "Peering.ExchangeSecret",
    PeeringCommand::Accept { .. } => "Peering.Accept",
    PeeringCommand::SetState { .. } => "Peering.SetState",
    PeeringCommand::Import { .. } => "Peering.Import",
    PeeringCommand::Delete { .. } => "Peering.Delete",
    PeeringCommand::Announce { .. } => "Peering.Announce",
}
variants! { join, JOIN, JoinCommand:
    JoinCommand::CreateToken { .. } => "Join.CreateToken",
    JoinCommand::DeleteToken(_) => "Join.DeleteToken",
    JoinCommand::Admit { .. } => "Join.Admit",
    JoinCommand::ExtendNodeToken { .. } => "Join.ExtendNodeToken",
}
variants! { holder, HOLDER, HolderCommand:
    HolderCommand::Record(_) => "Holder.Record",
    HolderCommand::Merge(_) => "Holder.Merge",
    HolderCommand::DeleteTokens { .. } => "Holder.DeleteTokens",
}
variants! { replication, REPLICATION, ReplicationCommand:
    ReplicationCommand::Copy(_) => "Replication.Copy",
    ReplicationCommand::Follow(_) => "Replication.Follow",
    ReplicationCommand::FollowAcls { .. } => "Replication.FollowAcls",
    ReplicationCommand::RecordAcls { .. } => "Replication.RecordAcls",
    ReplicationCommand::Halt { .. } => "Replication.Halt",
    ReplicationCommand::Detach => "Replication.Detach",
    ReplicationCommand::BeginEpoch { .. } => "Replication.BeginEpoch",
    ReplicationCommand::SetDatacenter { .. } => "Replication.SetDatacenter",
    ReplicationCommand::AwaitSecondary { .. } => "Replication.AwaitSecondary",
    ReplicationCommand::SetOperator { .. } => "Replication.SetOperator",
}
variants! { observed_calls, OBSERVED_CALLS, ObservedCallsCommand:
    ObservedCallsCommand::Record { .. } => "ObservedCalls.Record",
}
variants! { kv, KV, KvCommand:
    KvCommand::Set { .. } => "Kv.Set",
    KvCommand::CheckAndSet { .. } => "Kv.CheckAndSet",
    KvCommand::Delete { .. } => "Kv.Delete",
    KvCommand::CheckAndDelete { .. } => "Kv.CheckAndDelete",
    KvCommand::DeleteTree { .. } => "Kv.DeleteTree",
    KvCommand::Lock { .. } => "Kv.Lock",
    KvCommand::Unlock { .. } => "Kv.Unlock",
}
variants! { config_entry, CONFIG_ENTRY, ConfigEntryCommand:
    ConfigEntryCommand::Upsert { .. } => "ConfigEntry.Upsert",
    ConfigEntryCommand::Delete { .. } => "ConfigEntry.Delete",
}
variants! { intention, INTENTION, IntentionCommand:
    IntentionCommand::Upsert { .. } => "Intention.Upsert",
    IntentionCommand::Delete { .. } => "Intention.Delete",
}
variants! { authority, AUTHORITY, CaCommand:
    CaCommand::Initialize { .. } => "Ca.Initialize",
    CaCommand::Configure { .. } => "Ca.Configure",
    CaCommand::Rotate { .. } => "Ca.Rotate",
    CaCommand::Prune { .. } => "Ca.Prune",
    CaCommand::ReplaceKey { .. } => "Ca.ReplaceKey",
    CaCommand::RemoveRoot { .. } => "Ca.RemoveRoot",
    CaCommand::RenewIntermediate { .. } => "Ca.RenewIntermediate",
    CaCommand::Follow(..) => "Ca.Follow",
    CaCommand::HoldRoot(..) => "Ca.HoldRoot",
    CaCommand::Recover(..) => "Ca.Recover",
    CaCommand::RenewRoot { .. } => "Ca.RenewRoot",
}
variants! { session, SESSION, SessionCommand:
    SessionCommand::Create(_) => "Session.Create",
    SessionCommand::Destroy { .. } => "Session.Destroy",
    SessionCommand::Expire(_) => "Session.Expire",
}
variants! { restore, RESTORE, RestoreCommand:
    RestoreCommand::Begin { .. } => "Restore.Begin",
    RestoreCommand::Part { .. } => "Restore.Part",
    RestoreCommand::Commit { .. } => "Restore.Commit",
    RestoreCommand::Abandon { .. } => "Restore.Abandon",
    RestoreCommand::RecordConsulOrigin => "Restore.RecordConsulOrigin",
}
variants! { coordinate, COORDINATE, CoordinateCommand:
    CoordinateCommand::Update(_) => "Coordinate.Update",
}
variants! { acl, ACL, AclCommand:
    AclCommand::Bootstrap { .. } => "Acl.Bootstrap",
    AclCommand::SetToken { .. } => "Acl.SetToken",
    AclCommand::DeleteTokens(_) => "Acl.DeleteTokens",
    AclCommand::SetPolicy { .. } => "Acl.SetPolicy",
    AclCommand::DeletePolicy(_) => "Acl.DeletePolicy",
    AclCommand::SetRole { .. } => "Acl.SetRole",
    AclCommand::DeleteRole(_) => "Acl.DeleteRole",
    AclCommand::SetAuthMethod(_) => "Acl.SetAuthMethod",
    AclCommand::DeleteAuthMethod(_) => "Acl.DeleteAuthMethod",
    AclCommand::SetBindingRule { .. } => "Acl.SetBindingRule",
    AclCommand::DeleteBindingRule(_) => "Acl.DeleteBindingRule",
    AclCommand::Login { .. } => "Acl.Login",
    AclCommand::CreateInitialToken { .. } => "Acl.CreateInitialToken",
}
variants! { claim, CLAIM, ClaimCommand:
    ClaimCommand::Update(_) => "Claim.Update",
    ClaimCommand::Set(_) => "Claim.Set",
    ClaimCommand::Release(_) => "Claim.Release",
}
variants! { prepared_query, PREPARED_QUERY, PreparedQueryCommand:
    PreparedQueryCommand::Set { .. } => "PreparedQuery.Set",
    PreparedQueryCommand::Delete { .. } => "PreparedQuery.Delete",
}
variants! { operation, OPERATIONS, Operation:
    Operation::Kv(_) => "Transaction.Kv",
    Operation::Node { .. } => "Transaction.Node",
    Operation::Service { .. } => "Transaction.Service",
    Operation::Check { .. } => "Transaction.Check",
}
variants! { kv_verb, KV_VERBS, KvVerb:
    KvVerb::Set => "Transaction.Kv.Set",
    KvVerb::Cas => "Transaction.Kv.Cas",
    KvVerb::Lock => "Transaction.Kv.Lock",
    KvVerb::Unlock => "Transaction.Kv.Unlock",
    KvVerb::Get => "Transaction.Kv.Get",
    KvVerb::GetOrEmpty => "Transaction.Kv.GetOrEmpty",
    KvVerb::GetTree => "Transaction.Kv.GetTree",
    KvVerb::CheckIndex => "Transaction.Kv.CheckIndex",
    KvVerb::CheckSession => "Transaction.Kv.CheckSession",
    KvVerb::CheckNotExists => "Transaction.Kv.CheckNotExists",
    KvVerb::Delete => "Transaction.Kv.Delete",
    KvVerb::DeleteTree => "Transaction.Kv.DeleteTree",
    KvVerb::DeleteCas => "Transaction.Kv.DeleteCas",
}
variants! { catalog_verb, CATALOG_VERBS, CatalogVerb:
    CatalogVerb::Get => "Transaction.Get",
    CatalogVerb::Set => "Transaction.Set",
    CatalogVerb::Cas => "Transaction.Cas",
    CatalogVerb::Delete => "Transaction.Delete",
    CatalogVerb::DeleteCas => "Transaction.DeleteCas",
}

/// Returns the names of a command's variant and of all nested variants.
fn variant_names(whole: &Command) -> Vec<&'static str> {
    let mut names = vec![command(whole)];
    match whole {
        Command::Register(_)
        | Command::Deregister(_)
        | Command::Autopilot(_)
        | Command::Cluster(_)
        | Command::SetSecurityProfile(_)
        | Command::SetAccessDefaults(_)
        | Command::VirtualAddress(_)
        | Command::GatewayRecords(_)
        | Command::ServiceRoutes(_) => {}
        Command::Holder(part) => names.push(holder(part)),
        Command::Join(part) => names.push(join(part)),
        Command::Peering(part) => names.push(peering(part)),
        Command::Kv(part) => names.push(kv(part)),
        Command::ConfigEntry(part) => names.push(config_entry(part)),
        Command::Intention(part) => names.push(intention(part)),
        Command::Ca(part) => names.push(authority(part)),
        Command::Session(part) => names.push(session(part)),
        Command::Restore(part) => names.push(restore(part)),
        Command::Coordinate(part) => names.push(coordinate(part)),
        Command::ObservedCalls(part) => names.push(observed_calls(part)),
        Command::Replication(part) => names.push(replication(part)),
        Command::Acl(part) => names.push(acl(part)),
        Command::Claim(part) => names.push(claim(part)),
        Command::PreparedQuery(part) => names.push(prepared_query(part)),
        Command::Transaction(operations) => {
            for part in operations {
                names.push(operation(part));
                names.push(match part {
                    Operation::Kv(part) => kv_verb(&part.verb),
                    Operation::Node { verb, .. }
                    | Operation::Service { verb, .. }
                    | Operation::Check { verb, .. } => catalog_verb(verb),
                });
            }
        }
    }
    names
}

/// One sample from the golden file of Raft log entries. It holds the encoded entry, the decoded
/// command and the expected response.
struct GoldenLogEntry {
    index: u64,
    entry: Vec<u8>,
    command: Value,
    response: Value,
}

impl GoldenLogEntry {
    fn text(&self, title: &str) -> String {
        let command = serde_json::to_string_pretty(&self.command).unwrap();
        let Self { index, entry, response, .. } = self;
        format!("== {index} {title}\n{}{command}\n-> {response}\n\n", encode_hex(entry))
    }

    fn parse(text: &str) -> Self {
        let (title, rest) = text.split_once('\n').unwrap();
        let (entry, rest) = rest.split_at(rest.find('{').unwrap());
        let (command, response) = rest.split_once("\n-> ").unwrap();
        Self {
            index: title.split_once(' ').unwrap().0.parse().unwrap(),
            entry: decode_hex(entry),
            command: serde_json::from_str(command).unwrap(),
            response: serde_json::from_str(response).unwrap(),
        }
    }
}

fn load_golden_entries() -> Vec<GoldenLogEntry> {
    read_golden_file(GOLDEN_FILE).split("== ").skip(1).map(GoldenLogEntry::parse).collect()
}

fn to_readable_json(value: impl serde::Serialize) -> Value {
    format_byte_arrays_as_strings(serde_json::to_value(value).unwrap())
}

/// Appends new sample commands to the golden file. `known` is the number of samples that the file
/// already has.
fn append_new_samples_to_golden_file(known: usize) {
    let mut text = read_golden_file(GOLDEN_FILE);
    let mut state = State::default();
    for (position, sample) in samples::all_commands().into_iter().enumerate() {
        let index = position as u64 + 1;
        let title = *variant_names(&sample).last().unwrap();
        let (entry, command) = (sample.encode().unwrap(), to_readable_json(&sample));
        let response =
            to_readable_json(fsm::apply(&mut state, index, sample, &mut ChangedTopics::default()));
        if position >= known {
            text += &GoldenLogEntry { index, entry, command, response }.text(title);
        }
    }
    write_golden_file(GOLDEN_FILE, &text);
}

#[test]
fn golden_entries_decode_and_apply_unchanged() {
    let (known, samples) = (load_golden_entries().len(), samples::all_commands().len());
    if known < samples {
        assert!(
            is_golden_file_update_enabled(),
            "{} samples have no golden; UPDATE_GOLDEN=1 adds it",
            samples - known
        );
        append_new_samples_to_golden_file(known);
    }
    let mut state = State::default();
    for golden in load_golden_entries() {
        let place = format!("entry {}", golden.index);
        let command = Command::decode(&golden.entry).unwrap_or_else(|e| panic!("{place}: {e:?}"));
        assert_contains_golden_fields(&to_readable_json(&command), &golden.command, &place);
        let again = Command::decode(&command.encode().unwrap()).unwrap();
        assert_eq!(again, command, "{place}");
        let response = fsm::apply(&mut state, golden.index, command, &mut ChangedTopics::default());
        assert_contains_golden_fields(
            &to_readable_json(response),
            &golden.response,
            &format!("{place}'s response"),
        );
    }
}

#[test]
fn golden_file_covers_every_command_variant() {
    let commands =
        load_golden_entries().into_iter().map(|golden| Command::decode(&golden.entry).unwrap());
    let kept: BTreeSet<&str> = commands.flat_map(|command| variant_names(&command)).collect();
    let lists = [
        COMMANDS,
        KV,
        CONFIG_ENTRY,
        INTENTION,
        AUTHORITY,
        SESSION,
        RESTORE,
        COORDINATE,
        ACL,
        CLAIM,
        PREPARED_QUERY,
        JOIN,
        PEERING,
        HOLDER,
        OBSERVED_CALLS,
        REPLICATION,
        OPERATIONS,
        KV_VERBS,
        CATALOG_VERBS,
    ];
    let missing: Vec<_> = lists.concat().into_iter().filter(|name| !kept.contains(name)).collect();
    assert!(
        missing.is_empty(),
        "add these to samples.rs and run with UPDATE_GOLDEN=1: {missing:?}"
    );
}
