//! Builds the rules that redirect a pod's connections to its sidecar, and their init container.
//!
//! The container runs after the sidecar starts, and exits before any application container starts.
//! Without the CNI plugin, it installs the rules. It is then the only injected container with
//! privileges: it runs as root with just `NET_ADMIN`, in the pod's network namespace. With the CNI
//! plugin, it has no privileges and only checks that the plugin has installed the rules.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Container, Pod};
use kube::ResourceExt as _;
use lictor_api::{
    contract::{ENV_PLAINTEXT_PORT, PLAINTEXT_PORT, REDIRECTED_PORT, REDIRECTING_USER},
    network::Network,
    pod_rules::{MAX_ENTRIES, NetworkPort, PodRules},
};
use lictor_operator_base::{
    annotations::{self, InvalidValue, Pairs},
    contract::{REDIRECT, SIDECAR, SIDECAR_IMAGE_UID},
};
use serde_json::{Value, json};

use crate::{limits, validate::InjectionError};

/// Prefix of the annotations that exclude traffic from redirection.
const EXCLUDE_PREFIX: &str = "transparent-proxy-exclude-";
/// Maximum number of `transparent-proxy-exclude-*` entries for a pod that uses the CNI plugin. The
/// rest of the plugin's limit is reserved for the ports of the sidecar and of probes.
const MAX_CNI_EXCLUSIONS: usize = MAX_ENTRIES / 2;

/// Builder for the traffic redirection rules and init container of a transparent proxy pod.
/// [`Self::into_container_and_cni_rules`] adds the ports that kubelet probes.
#[derive(Debug)]
pub(crate) struct Redirect {
    container: Value,
    rules: PodRules,
    uses_cni: bool,
}

impl Redirect {
    /// Builds the redirection rules from the pod's `transparent-proxy-exclude-*` annotations.
    /// `open` lists the sidecar's ports that must stay reachable without mTLS.
    ///
    /// Fails if an annotation is invalid, or if a container runs as the sidecar's user.
    pub(crate) fn new(
        pod: &Pod,
        sidecar: &Value,
        open: impl Iterator<Item = u16>,
        uses_cni: bool,
    ) -> Result<Self, InjectionError> {
        check_users(pod)?;
        let pairs = pod.annotations();
        let user = |text: &str| text.parse::<u32>().ok();
        let mut rules = PodRules {
            outbound_port: REDIRECTED_PORT,
            plaintext_port: PLAINTEXT_PORT,
            excluded_users: parse_exclusions(pairs, "uids", "a numeric user ID", user)?,
            excluded_ports: parse_exclusions(pairs, "outbound-ports", "a port number", port)?,
            excluded_networks: parse_exclusions(pairs, "outbound-cidrs", "a network", network)?,
            open_ports: excluded_inbound_ports(pairs)?,
            network_ports: network_ports(pairs)?,
        };
        let count = rules.entries();
        if uses_cni && count > MAX_CNI_EXCLUSIONS {
            return Err(InjectionError::TooManyExclusions { count, limit: MAX_CNI_EXCLUSIONS });
        }
        rules.excluded_users.insert(REDIRECTING_USER);
        rules.open_ports.extend(open);

        let (user, capabilities) =
            if uses_cni { (SIDECAR_IMAGE_UID, json!([])) } else { (0, json!(["NET_ADMIN"])) };
        let mut container = json!({
            "name": REDIRECT,
            // Show the container's log in the pod's status on failure, so that users see missing
            // kernel features or a missing plugin.
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "securityContext": {
                "runAsUser": user,
                "runAsGroup": user,
                // Overrides a pod-level `runAsNonRoot`.
                "runAsNonRoot": uses_cni,
                "allowPrivilegeEscalation": false,
                "readOnlyRootFilesystem": true,
                // An empty list replaces the capabilities in a manifest copied from another pod.
                "capabilities": {"drop": ["ALL"], "add": capabilities},
                "seccompProfile": {"type": "RuntimeDefault"},
            },
        });
        for field in ["image", "imagePullPolicy", "resources"] {
            if let Some(value) = sidecar.get(field) {
                container[field] = value.clone();
            }
        }
        if let Some(resources) = container.get_mut("resources") {
            limits::lower_for_redirect(resources);
        }
        Ok(Self { container, rules, uses_cni })
    }

    /// Returns the init container without its command.
    pub(crate) fn container(&self) -> &Value {
        &self.container
    }

    /// Returns the spec of the redirect init container, and the redirection rules if the pod uses
    /// the CNI plugin. The ports that kubelet probes (`probed`) stay reachable without mTLS.
    pub(crate) fn into_container_and_cni_rules(
        self,
        probed: impl Iterator<Item = u16>,
    ) -> (Value, Option<PodRules>) {
        let Self { mut container, mut rules, uses_cni } = self;
        rules.open_ports.extend(probed);
        if uses_cni {
            container["command"] = json!(["/lictor-sidecar", "check-redirect"]);
            return (container, Some(rules));
        }
        let mut command = vec!["/lictor-sidecar".to_owned(), "redirect".to_owned()];
        command.push(format!("--port={}", rules.outbound_port));
        command.extend(format_list_flag("exclude-uid", &rules.excluded_users));
        command.extend(format_list_flag("exclude-outbound-port", &rules.excluded_ports));
        command.extend(format_list_flag("exclude-outbound-cidr", &rules.excluded_networks));
        command.extend(format_list_flag("open-inbound-port", &rules.open_ports));
        command.extend(format_list_flag("open-to-network", &rules.network_ports));
        container["command"] = command.into();
        let plaintext_port = rules.plaintext_port.to_string();
        container["env"] = json!([{"name": ENV_PLAINTEXT_PORT, "value": plaintext_port}]);
        (container, None)
    }
}

/// Returns the ports in the pod's `transparent-proxy-exclude-inbound-ports` annotation, which stay
/// reachable without mTLS for all clients.
pub(super) fn excluded_inbound_ports(pairs: &Pairs) -> Result<BTreeSet<u16>, InvalidValue> {
    let open = inbound_exclusions(pairs)?.into_iter().filter_map(|item| match item {
        InboundExclusion::ForAll(port) => Some(port),
        InboundExclusion::ForNetwork(_) => None,
    });
    Ok(open.collect())
}

/// Returns the items of the same annotation that name a network, each as a [`NetworkPort`].
fn network_ports(pairs: &Pairs) -> Result<BTreeSet<String>, InvalidValue> {
    let listed = inbound_exclusions(pairs)?.into_iter().filter_map(|item| match item {
        InboundExclusion::ForAll(_) => None,
        InboundExclusion::ForNetwork(text) => Some(text),
    });
    Ok(listed.collect())
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum InboundExclusion {
    ForAll(u16),
    ForNetwork(String),
}

fn inbound_exclusions(pairs: &Pairs) -> Result<BTreeSet<InboundExclusion>, InvalidValue> {
    let expected = "a port number, or a port with a network such as 8443=10.0.0.0/16";
    parse_exclusions(pairs, "inbound-ports", expected, |text| {
        let for_network = || Some(text.parse::<NetworkPort>().ok()?.to_string());
        port(text)
            .map(InboundExclusion::ForAll)
            .or_else(|| for_network().map(InboundExclusion::ForNetwork))
    })
}

/// Returns a warning for each `transparent-proxy-exclude-*` annotation. Called for pods without a
/// transparent proxy, where these annotations have no effect.
pub(crate) fn unused_exclusions(pairs: &Pairs) -> impl Iterator<Item = String> {
    let given = annotations::starting_with(pairs, EXCLUDE_PREFIX).into_iter();
    let given = given.filter(|(_, value)| !value.is_empty());
    given.map(|(name, _)| format!("{EXCLUDE_PREFIX}{name} has no effect without transparent-proxy"))
}

/// Rejects containers that run as the sidecar's user, whose connections are never redirected.
fn check_users(pod: &Pod) -> Result<(), InjectionError> {
    let Some(spec) = &pod.spec else { return Ok(()) };
    let of_pod = spec.security_context.as_ref().and_then(|context| context.run_as_user);
    let all = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut others = all.filter(|container| ![SIDECAR, REDIRECT].contains(&&*container.name));
    let is_sidecar_user = |container: &&Container| {
        let own = container.security_context.as_ref().and_then(|context| context.run_as_user);
        own.or(of_pod) == Some(i64::from(REDIRECTING_USER))
    };
    match others.find(is_sidecar_user) {
        Some(container) => Err(InjectionError::SidecarUser(container.name.clone())),
        None => Ok(()),
    }
}

/// Parses each item of the list annotation [`EXCLUDE_PREFIX`] + `name` with `read`.
fn parse_exclusions<T: Ord>(
    pairs: &Pairs,
    name: &str,
    expected: &'static str,
    read: impl Fn(&str) -> Option<T>,
) -> Result<BTreeSet<T>, InvalidValue> {
    let annotation = format!("{EXCLUDE_PREFIX}{name}");
    let items = annotations::list(pairs, &annotation).into_iter().filter(|item| !item.is_empty());
    let item = |item: &str| {
        let (annotation, value) = (annotation.clone(), item.to_owned());
        read(item).ok_or(InvalidValue { annotation, value, expected })
    };
    items.map(item).collect()
}

/// Parses a nonzero port number.
fn port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port > 0)
}

/// Parses an IP address or a CIDR such as `10.0.0.0/8`.
fn network(text: &str) -> Option<String> {
    text.parse::<Network>().ok().map(|network| network.to_string())
}

/// Formats `--name=a,b`. Returns `None` if there are no items.
fn format_list_flag<T: ToString>(name: &str, items: &BTreeSet<T>) -> Option<String> {
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    (!items.is_empty()).then(|| format!("--{name}={}", items.join(",")))
}
