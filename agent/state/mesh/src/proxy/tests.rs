//! Lists the proxy tests by topic, and imports the names that they share.

mod access_policies;
mod api_gateways;
mod attached_routes;
mod chain_updates;
mod datacenters;
mod deltas;
mod fixtures;
mod gateway_statuses;
mod gateways;
mod inbound_http;
mod ingress_gateways;
mod kubernetes;
mod kubernetes_chains;
mod kubernetes_gateways;
mod local_settings;
mod mesh_gateways;
mod messages;
mod namespaces;
mod peers;
mod plaintext;
mod prepared_queries;
mod resolvers;
mod routes;
mod selection;
mod sharing;
mod teams;
mod terminating_gateways;
mod transparent;
mod transparent_chains;
mod upstreams;

use std::collections::BTreeMap;

use lictor_api::{
    contract::META_POD_UID,
    mesh::v1::{
        Endpoint, Intention, Intentions, PassiveHealthCheck, Proxy, Revocation, Upstream,
        UpstreamRequest, WatchResponse,
    },
    types::{
        catalog::{ServiceKind, Upstream as RegisteredUpstream},
        claim::{ClaimChanges, EndedPod},
        config_entry::ConfigEntry,
        health::CheckStatus,
        intention::{IntentionAction, SourceIntention},
    },
    wire,
};
use lictor_core::{
    acl::{DefaultPolicy, Permissions, Principal, Rules},
    fsm::{self, ClaimCommand, Command, ConfigEntryCommand, IntentionCommand},
    state::watch::ChangedTopics,
};
use serde_json::{Value, json};

use self::{
    fixtures::{
        TEST_OPTIONS, add_query, apply, caller_with_rules, compile, compile_messages, find_query,
        register, register_command, sidecar_for_service, state_with_ca, web_proxy,
        web_proxy_with_upstreams,
    },
    messages::{StreamMessages, TestStream, diff},
};
use super::*;
