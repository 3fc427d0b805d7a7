//! Determines why the mesh does not protect a pod. Performs no I/O.

use k8s_openapi::api::core::v1::{ContainerState, ObjectReference, Pod};
use kube::ResourceExt as _;
use lictor_api::pod_rules::RULES_ANNOTATION;
use lictor_injection::exposure::open_application_ports;
use lictor_injection::validate::{Verdict, validate};
use lictor_operator_base::{
    annotations,
    config::Config,
    contract::{INJECT, REDIRECT, TRANSPARENT_PROXY},
    pod,
};

use crate::watch::cache::Key;

/// The reason why the mesh does not protect a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Gap {
    /// The webhook did not process the pod.
    NoSidecar {
        /// Whether the pod's own annotation asks for a sidecar.
        is_annotated: bool,
    },
    /// The pod's network was created without the CNI plugin, so its application cannot start.
    NoRedirectRules {
        node: String,
    },
    OptedOut,
    AcmeSolver,
    /// The pod uses the host network, runs on Windows or is a static pod.
    Unsupported,
    ExcludedNamespace,
    /// The namespace has the label `transparent-proxy`, but nothing enables injection for the pod.
    InjectionOff,
    /// The pod's own annotation turns the transparent proxy off.
    NotTransparent,
    /// The pod is older than the setting that turns its transparent proxy on.
    TransparentAtRestart {
        /// Whether Pod Security will reject the pod's replacement.
        is_rejected: bool,
    },
    OpenPorts(Vec<u16>),
}

/// The effective injection settings of a namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct NamespaceSettings {
    /// Whether the chart allows injection in the namespace.
    pub(super) is_allowed: bool,
    /// Whether pods without the annotation should have a sidecar.
    pub(super) injects: bool,
    pub(super) is_transparent: bool,
    /// Whether the namespace's own label enables the transparent proxy.
    pub(super) has_transparent_label: bool,
    /// Whether Pod Security forbids the init container that a transparent pod would get.
    pub(super) rejects_transparent_pods: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct UnprotectedPod {
    pub(super) gap: Gap,
    pub(super) uid: String,
    /// Creation time in Unix seconds.
    pub(super) created: i64,
    /// The UID of the controller that would replace the pod.
    pub(super) controller: Option<String>,
}

impl Gap {
    fn of(pod: &Pod) -> Option<Self> {
        if pod::is_gateway(pod) {
            return None;
        }
        if !pod::is_injected(pod) {
            let wanted = annotations::boolean(pod.annotations(), INJECT);
            return Some(match validate(pod, true) {
                _ if wanted == Ok(Some(false)) => Self::OptedOut,
                Ok(Verdict::Skip) if pod::is_acme_solver(pod) => Self::AcmeSolver,
                Ok(Verdict::Skip) => Self::Unsupported,
                Err(error) if error.is_unsupported_pod() => Self::Unsupported,
                _ => Self::NoSidecar { is_annotated: wanted != Ok(None) },
            });
        }
        if !pod::is_transparent(pod) {
            return Some(match annotations::boolean(pod.annotations(), TRANSPARENT_PROXY) {
                Ok(Some(false)) => Self::NotTransparent,
                _ => Self::TransparentAtRestart { is_rejected: false },
            });
        }
        if lacks_redirect_rules(pod) {
            return Some(Self::NoRedirectRules { node: pod.spec.as_ref()?.node_name.clone()? });
        }
        let open = open_application_ports(pod);
        (!open.is_empty()).then(|| Self::OpenPorts(open.into_iter().collect()))
    }

    /// Returns the gap to report for a pod in `namespace`, or `None` if nothing asks for the missing
    /// protection.
    pub(super) fn in_namespace(&self, namespace: NamespaceSettings) -> Option<Self> {
        let is_wanted = match self {
            Self::NoSidecar { is_annotated: false } if !namespace.injects => {
                return namespace.has_transparent_label.then_some(Self::InjectionOff);
            }
            Self::OptedOut | Self::AcmeSolver | Self::Unsupported => namespace.injects,
            Self::NotTransparent => namespace.is_transparent,
            Self::TransparentAtRestart { .. } => {
                let is_rejected = namespace.rejects_transparent_pods;
                return namespace
                    .is_transparent
                    .then_some(Self::TransparentAtRestart { is_rejected });
            }
            Self::NoSidecar { .. }
            | Self::NoRedirectRules { .. }
            | Self::ExcludedNamespace
            | Self::InjectionOff
            | Self::OpenPorts(_) => true,
        };
        let is_excluded = matches!(self, Self::NoSidecar { .. }) && !namespace.is_allowed;
        is_wanted.then(|| if is_excluded { Self::ExcludedNamespace } else { self.clone() })
    }
}

/// Returns whether the container that checks the CNI plugin's rules has failed.
fn lacks_redirect_rules(pod: &Pod) -> bool {
    let mut statuses = pod.status.iter().flat_map(|it| it.init_container_statuses.iter().flatten());
    let Some(check) = statuses.find(|status| status.name == REDIRECT) else { return false };
    let exit_code =
        |state: &Option<ContainerState>| Some(state.as_ref()?.terminated.as_ref()?.exit_code);
    let last_exit_code = exit_code(&check.state).or_else(|| exit_code(&check.last_state));
    pod.annotations().contains_key(RULES_ANNOTATION) && last_exit_code.is_some_and(|code| code != 0)
}

impl UnprotectedPod {
    /// Returns `None` if the pod is protected, terminating or finished.
    pub(super) fn of(mut pod: Pod, config: &Config) -> Option<Self> {
        if pod::is_finished(&pod) || pod.metadata.deletion_timestamp.is_some() {
            return None;
        }
        if config.inject.ignore_consul_annotations {
            annotations::remove_consul_keys(pod.annotations_mut());
        }
        Some(Self {
            gap: Gap::of(&pod)?,
            uid: pod.uid().unwrap_or_default(),
            created: pod.creation_timestamp().map_or(0, |time| time.0.as_second()),
            controller: pod::controlling_owner(&pod).map(|owner| owner.uid.clone()),
        })
    }

    pub(super) fn reference(&self, (namespace, name): &Key) -> ObjectReference {
        ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Pod".to_owned()),
            namespace: Some(namespace.clone()),
            name: Some(name.clone()),
            uid: Some(self.uid.clone()),
            ..ObjectReference::default()
        }
    }
}
