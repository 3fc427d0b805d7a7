//! The `lictor-cni` plugin, which installs the redirection rules of transparent pods.
//!
//! The container runtime passes the pod's annotations to the plugin, so nodes need no credentials.
//! The runtime calls the plugin for every pod on the node. Pods without the rules annotation are
//! not changed.
//!
//! INVARIANT: any user who can create a pod controls the annotation. The rules therefore affect
//! only that pod's network namespace, and never the host's.

use std::{
    fs,
    os::{fd::AsRawFd as _, unix::fs::MetadataExt as _},
};

use anyhow::{Context as _, ensure};
use lictor_api::{
    network::Network,
    pod_rules::{MAX_ENTRIES, PodRules, RULES_ANNOTATION},
};
use netlink_bindings::{
    builtin::Nlmsghdr,
    consts::{NLM_F_ACK, NLM_F_REQUEST},
    utils::parse_i32,
};
use nix::{
    errno::Errno,
    libc,
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket},
};
use serde::Deserialize;

use super::protocol::{self, Plugin};
use crate::rules::Rules;

/// The file name under which a container runtime looks for the plugin.
pub const PLUGIN_NAME: &str = "lictor-cni";
/// The capability that makes the runtime pass the pod's annotations.
pub const POD_ANNOTATIONS_CAPABILITY: &str = "io.kubernetes.cri.pod-annotations";
/// Maximum size of the rules annotation.
const MAX_ANNOTATION_BYTES: usize = 32 << 10;
/// The network namespaces of the container runtime and of the host's init process.
const HOST_NAMESPACES: [&str; 2] = ["/proc/thread-self/ns/net", "/proc/1/ns/net"];
/// Index of the loopback interface, which is the same in every namespace.
const LOOPBACK_INTERFACE: u32 = 1;

/// The `lictor-cni` plugin.
#[derive(Debug)]
pub struct Kubernetes;

/// The values that the runtime passes for [`POD_ANNOTATIONS_CAPABILITY`].
#[derive(Debug, Default, Deserialize)]
pub struct RuntimeConfig {
    #[serde(rename = "io.kubernetes.cri.pod-annotations")]
    annotations: Option<Annotations>,
}

#[derive(Debug, Deserialize)]
struct Annotations {
    #[serde(rename = "lictor.dev/redirect-rules")]
    rules: Option<String>,
}

impl RuntimeConfig {
    fn rules_annotation(&self) -> Option<&str> {
        self.annotations.as_ref()?.rules.as_deref().filter(|text| !text.is_empty())
    }
}

impl Plugin for Kubernetes {
    // A pod has up to 256 KiB of annotations, and JSON escapes can make them six times as long.
    const MAX_INPUT_BYTES: u64 = 4 << 20;
    type RuntimeConfig = RuntimeConfig;

    fn add(runtime: &RuntimeConfig) -> anyhow::Result<()> {
        let Some(text) = runtime.rules_annotation() else { return Ok(()) };
        let rules = parse_rules(text).with_context(|| {
            format!(
                "invalid annotation {RULES_ANNOTATION} (remove it from the manifest, because the \
                 lictor webhook sets it)"
            )
        })?;
        enter_pod_namespace()?;
        enable_loopback().context("enabling the loopback interface")?;
        rules.apply().context("installing the redirection rules")
    }

    fn check(runtime: &RuntimeConfig) -> anyhow::Result<()> {
        if runtime.rules_annotation().is_none() {
            return Ok(());
        }
        enter_pod_namespace()?;
        protocol::check_rules()
    }
}

/// Parses the value of the rules annotation.
pub fn parse_rules(text: &str) -> anyhow::Result<Rules> {
    ensure!(text.len() <= MAX_ANNOTATION_BYTES, "it has more than {MAX_ANNOTATION_BYTES} bytes");
    let rules: PodRules = serde_json::from_str(text)?;
    ensure!(rules.entries() <= MAX_ENTRIES, "its lists have more than {MAX_ENTRIES} entries");
    ensure!(rules.outbound_port > 0, "outboundPort is 0");
    ensure!(rules.plaintext_port > 0, "plaintextPort is 0");
    ensure!(!rules.excluded_users.is_empty(), "excludedUsers lacks the sidecar's user");
    // An empty list would leave all ports open.
    ensure!(!rules.open_ports.is_empty(), "openPorts lacks the sidecar's port");
    let networks = rules.excluded_networks.iter().map(|text| text.parse::<Network>());
    let network_ports = rules.network_ports.iter().map(|text| text.parse());
    Ok(Rules {
        port: rules.outbound_port,
        network_ports: network_ports.collect::<Result<_, _>>()?,
        excluded_networks: networks.collect::<Result<_, _>>()?,
        excluded_users: rules.excluded_users.into_iter().collect(),
        excluded_ports: rules.excluded_ports.into_iter().collect(),
        open_ports: rules.open_ports.into_iter().collect(),
        plaintext_port: Some(rules.plaintext_port),
        resolver: None,
    })
}

fn enter_pod_namespace() -> anyhow::Result<()> {
    let path = protocol::namespace_path()?;
    let identify = |path: &str| fs::metadata(path).map(|file| (file.dev(), file.ino()));
    let pod = identify(&path).with_context(|| format!("reading the network namespace {path:?}"))?;
    let [runtime, init] = HOST_NAMESPACES.map(identify);
    let runtime = runtime.context("reading the host's network namespace")?;
    // A rootless runtime cannot read the namespace of the init process, and cannot enter it either.
    ensure!(
        pod != runtime && init.ok() != Some(pod),
        "{path:?} is the host's network namespace; remove the annotation {RULES_ANNOTATION}"
    );
    protocol::enter_namespace(&path)
}

/// Brings up the loopback interface of this thread's network namespace.
///
/// containerd does this concurrently with the plugins. While the interface is down, the address
/// `::1` does not exist, and the rules would let IPv6 connections bypass the sidecar.
fn enable_loopback() -> Result<(), Errno> {
    let up = libc::IFF_UP as u32;
    // The fields of `struct ifinfomsg`: family and type, index, flags, and the flags to change.
    let link = [0, LOOPBACK_INTERFACE, up, up].map(u32::to_ne_bytes).concat();
    let header = Nlmsghdr {
        len: (Nlmsghdr::len() + link.len()) as u32,
        r#type: libc::RTM_SETLINK,
        flags: (NLM_F_REQUEST | NLM_F_ACK) as u16,
        ..Nlmsghdr::new()
    };
    let mut message = header.as_slice().to_vec();
    message.extend(link);
    let (kind, flags) = (SockType::Raw, SockFlag::SOCK_CLOEXEC);
    let socket = socket(AddressFamily::Netlink, kind, flags, SockProtocol::NetlinkRoute)?;
    send(socket.as_raw_fd(), &message, MsgFlags::empty())?;
    // The kernel has already queued its response: a netlink header and an error code.
    let mut response = [0; 20];
    recv(socket.as_raw_fd(), &mut response, MsgFlags::MSG_DONTWAIT)?;
    match parse_i32(&response[16..]).unwrap_or_default() {
        0 => Ok(()),
        code => Err(Errno::from_raw(-code)),
    }
}

// tests/mesh/cni.rs runs the plugin in network namespaces.
#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::cni::protocol::{Response, respond};

    fn sample_rules_json() -> Value {
        json!({
            "outboundPort": 15001, "plaintextPort": 15006, "excludedUsers": [5995],
            "excludedPorts": [5432], "excludedNetworks": ["10.0.0.0/8"], "openPorts": [20000],
        })
    }

    fn run_plugin_command(command: &str, annotations: Value) -> Response {
        let config = json!({
            "cniVersion": "0.4.0",
            "prevResult": {"ips": []},
            "runtimeConfig": {POD_ANNOTATIONS_CAPABILITY: annotations},
        });
        respond::<Kubernetes>(command, config.to_string().as_bytes())
    }

    #[test]
    fn converts_annotation_to_rules() {
        let expected = Rules {
            port: 15001,
            excluded_users: vec![5995],
            excluded_ports: vec![5432],
            excluded_networks: vec!["10.0.0.0/8".parse().unwrap()],
            open_ports: vec![20000],
            network_ports: Vec::new(),
            plaintext_port: Some(15006),
            resolver: None,
        };
        assert_eq!(parse_rules(&sample_rules_json().to_string()).unwrap(), expected);
    }

    #[test]
    fn pod_without_annotation_passes_through() {
        let large = json!({"note": "\u{1}".repeat(255 << 10)});
        for annotations in [Value::Null, json!({}), json!({RULES_ANNOTATION: ""}), large] {
            let added = Response { document: Some(json!({"ips": []})), is_success: true };
            assert_eq!(run_plugin_command("ADD", annotations.clone()), added);
            assert_eq!(
                run_plugin_command("CHECK", annotations),
                Response { document: None, is_success: true }
            );
        }
    }

    #[test]
    fn invalid_annotation_fails_creation_but_not_deletion() {
        for (field, value, expected) in [
            ("outboundPort", json!(0), "outboundPort is 0"),
            ("openPorts", json!([]), "openPorts lacks"),
            ("excludedUsers", json!([]), "excludedUsers lacks"),
            ("excludedPorts", json!([70000]), "70000"),
            ("excludedPorts", json!(Vec::from_iter(1..=MAX_ENTRIES)), "more than 400 entries"),
            ("excludedNetworks", json!(["all"]), "\"all\" is neither"),
            ("colour", json!("red"), "colour"),
        ] {
            let mut rules = sample_rules_json();
            rules[field] = value;
            let annotations = json!({RULES_ANNOTATION: rules.to_string()});
            let Response { document, is_success } = run_plugin_command("ADD", annotations.clone());
            let message = document.unwrap()["msg"].as_str().unwrap().to_owned();
            assert!(!is_success && message.contains(RULES_ANNOTATION), "{message}");
            assert!(message.contains(expected), "{message}");
            assert!(run_plugin_command("DEL", annotations).is_success);
        }
    }
}
