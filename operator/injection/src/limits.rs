//! Fits the sidecar's resources to the LimitRanges and ResourceQuotas of its namespace.
//!
//! Kubernetes rejects a whole pod if one container violates them. The chart's amounts are therefore
//! adjusted. Amounts from a pod's annotations never are.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{Container, LimitRange, PodSpec, ResourceQuota},
    apimachinery::pkg::api::resource::Quantity,
};
use kube::ResourceExt as _;
use lictor_api::contract::LICTOR_PREFIX;
use lictor_operator_base::annotations::{self, Pairs};
use serde_json::Value;

use crate::{quantity, resources::quantity_value, validate::InjectionError};

const MEBIBYTE: f64 = 1024.0 * 1024.0;
/// Tolerance of comparisons, which is far below Kubernetes' precision of a thousandth.
const TOLERANCE: f64 = 1e-6;
/// The CPU limit of the redirect container, which runs for a few milliseconds.
const REDIRECT_CPU_LIMIT: f64 = 0.1;

/// A resource that the sidecar uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Resource {
    Cpu,
    Memory,
}

/// One of the two amounts that a container has for each resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Amount {
    Request,
    Limit,
}

/// What a LimitRange or a ResourceQuota demands for one resource.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Rule {
    Min(f64),
    Max(f64),
    /// The largest ratio of the limit to the request.
    MaxRatio(f64),
    DefaultLimit(f64),
    /// Every container must have this amount.
    Required(Amount),
    /// What is left of a quota.
    Room(Amount, f64),
    /// The largest sum of a pod's limits.
    PodMax(f64),
}

/// One rule of a LimitRange or a ResourceQuota.
#[derive(Debug, Clone, PartialEq)]
pub struct Constraint {
    /// The kind and the name of the object that has the rule.
    object: String,
    resource: Resource,
    rule: Rule,
}

impl Resource {
    const ALL: [Self; 2] = [Self::Cpu, Self::Memory];

    fn name(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Memory => "memory",
        }
    }

    /// Returns the amount to use if a quota requires one and the chart has none.
    fn fallback(self, amount: Amount) -> f64 {
        match (self, amount) {
            (Self::Cpu, Amount::Request) => 0.01,
            (Self::Cpu, Amount::Limit) => 0.5,
            (Self::Memory, Amount::Request) => 16.0 * MEBIBYTE,
            (Self::Memory, Amount::Limit) => 64.0 * MEBIBYTE,
        }
    }

    /// Formats a value as a quantity, rounded up.
    fn format(self, value: f64) -> String {
        let whole = |value: f64| (value - TOLERANCE).ceil().max(0.0).abs();
        match self {
            Self::Cpu => format!("{}m", whole(value * 1000.0)),
            Self::Memory if value % MEBIBYTE == 0.0 => format!("{}Mi", value / MEBIBYTE),
            Self::Memory => whole(value).to_string(),
        }
    }

    fn annotation(self, amount: Amount) -> String {
        format!("sidecar-proxy-{}-{}", self.name(), amount.list().trim_end_matches('s'))
    }

    fn read(self, quantities: Option<&BTreeMap<String, Quantity>>) -> Option<f64> {
        read(quantities, self.name())
    }
}

impl Amount {
    /// Returns the key in a container's `resources`.
    fn list(self) -> &'static str {
        match self {
            Self::Request => "requests",
            Self::Limit => "limits",
        }
    }
}

fn read(quantities: Option<&BTreeMap<String, Quantity>>, key: &str) -> Option<f64> {
    quantity::parse(&quantities?.get(key)?.0)
}

impl Constraint {
    /// Returns the rules of a LimitRange that concern the sidecar.
    pub fn of_limit_range(range: &LimitRange) -> Vec<Self> {
        let object = format!("LimitRange {}", range.name_any());
        let mut found = Vec::new();
        for item in range.spec.iter().flat_map(|spec| &spec.limits) {
            for resource in Resource::ALL {
                let max = resource.read(item.max.as_ref());
                let rules = match item.type_.as_str() {
                    "Container" => vec![
                        resource.read(item.min.as_ref()).map(Rule::Min),
                        max.map(Rule::Max),
                        resource.read(item.max_limit_request_ratio.as_ref()).map(Rule::MaxRatio),
                        resource.read(item.default.as_ref()).map(Rule::DefaultLimit),
                    ],
                    "Pod" => vec![max.map(Rule::PodMax)],
                    _ => Vec::new(),
                };
                let rules = rules.into_iter().flatten();
                found.extend(rules.map(|rule| Self { object: object.clone(), resource, rule }));
            }
        }
        found
    }

    /// Returns the rules of a ResourceQuota that concern the sidecar.
    pub fn of_quota(quota: &ResourceQuota) -> Vec<Self> {
        let Some(spec) = &quota.spec else { return Vec::new() };
        let object = format!("ResourceQuota {}", quota.name_any());
        let used = quota.status.as_ref().and_then(|status| status.used.as_ref());
        // A quota with scopes may not count the pod, so it can only cause a harmless limit.
        let counts_all =
            spec.scopes.as_ref().is_none_or(Vec::is_empty) && spec.scope_selector.is_none();
        let mut found = Vec::new();
        for resource in Resource::ALL {
            let keys =
                [("", Amount::Request), ("requests.", Amount::Request), ("limits.", Amount::Limit)];
            for (prefix, amount) in keys {
                let key = format!("{prefix}{}", resource.name());
                let Some(hard) = read(spec.hard.as_ref(), &key) else { continue };
                let room = Rule::Room(amount, hard - read(used, &key).unwrap_or_default());
                let rules = [Rule::Required(amount)].into_iter().chain(counts_all.then_some(room));
                found.extend(rules.map(|rule| Self { object: object.clone(), resource, rule }));
            }
        }
        found
    }

    /// Returns the problem if a container with these amounts violates the rule.
    fn violation(&self, request: f64, limit: Option<f64>) -> Option<String> {
        let show = |value: f64| self.resource.format(value);
        let (low, high) = (request, limit.unwrap_or(request));
        let demand = match self.rule {
            Rule::Min(min) if low < min - TOLERANCE => format!("of at least {}", show(min)),
            Rule::Max(max) if high.max(low) > max + TOLERANCE => {
                format!("of at most {}", show(max))
            }
            Rule::MaxRatio(ratio) if high > low * ratio + TOLERANCE => {
                format!("with a limit of at most {ratio} times the request")
            }
            _ => return None,
        };
        let [request, limit] =
            [Amount::Request, Amount::Limit].map(|amount| self.resource.annotation(amount));
        Some(format!(
            "{} needs {} {demand} for each container: change or remove the annotations {request} and \
             {limit}",
            self.object,
            self.resource.name()
        ))
    }
}

/// Adjusts the sidecar's `resources` to `constraints`. `pairs` are the pod's annotations.
///
/// # Errors
/// An annotated amount violates a LimitRange.
pub(crate) fn fit(
    resources: &mut Value,
    pairs: &Pairs,
    constraints: &[Constraint],
) -> Result<(), InjectionError> {
    for resource in Resource::ALL {
        let own = Vec::from_iter(constraints.iter().filter(|one| one.resource == resource));
        if own.is_empty() {
            continue;
        }
        let given = |amount: Amount| quantity_value(&resources[amount.list()][resource.name()]);
        let is_free =
            |amount: Amount| annotations::get(pairs, &resource.annotation(amount)).is_none();
        let before = (given(Amount::Request), given(Amount::Limit));
        let bounds = Bounds::of(resource, &own);
        let (request, limit) = bounds.fit(before, is_free(Amount::Request), is_free(Amount::Limit));
        if let Some(problem) = own.iter().find_map(|one| one.violation(request, limit)) {
            return Err(InjectionError::LimitRange(problem));
        }
        for (amount, old, new) in
            [(Amount::Request, before.0, Some(request)), (Amount::Limit, before.1, limit)]
        {
            if let Some(value) = new.filter(|_| new != old) {
                resources[amount.list()][resource.name()] = resource.format(value).into();
            }
        }
    }
    Ok(())
}

/// Turns a copy of the sidecar's `resources` into those of the redirect container. It runs beside the
/// sidecar, so a quota counts the sum of their limits. A limit between the sidecar's request and its
/// limit satisfies the same LimitRanges.
pub(crate) fn lower_for_redirect(resources: &mut Value) {
    let [request, limit] =
        ["requests", "limits"].map(|list| quantity_value(&resources[list]["cpu"]));
    let lowered = request.unwrap_or_default().max(REDIRECT_CPU_LIMIT);
    if request.is_some() && limit.is_some_and(|limit| limit > lowered) {
        resources["limits"]["cpu"] = Resource::Cpu.format(lowered).into();
    }
}

/// The combined rules for one resource of a container.
struct Bounds {
    min: f64,
    max: f64,
    max_ratio: f64,
    default_request: f64,
    /// `None` if a container may have no limit.
    default_limit: Option<f64>,
}

impl Bounds {
    fn of(resource: Resource, constraints: &[&Constraint]) -> Self {
        let (mut min, mut max, mut max_ratio) = (0.0_f64, f64::INFINITY, f64::INFINITY);
        let (mut default_limit, mut needs_limit) = (None, false);
        for constraint in constraints {
            match constraint.rule {
                Rule::Min(value) => min = min.max(value),
                Rule::Max(value) => max = max.min(value),
                Rule::MaxRatio(value) => max_ratio = max_ratio.min(value),
                Rule::DefaultLimit(value) => default_limit = Some(value),
                Rule::Required(amount) => needs_limit |= amount == Amount::Limit,
                Rule::Room(..) | Rule::PodMax(_) => {}
            }
        }
        needs_limit |= max.is_finite() || max_ratio.is_finite();
        let default_limit = default_limit.or(needs_limit.then(|| resource.fallback(Amount::Limit)));
        Self {
            min,
            max,
            max_ratio,
            default_request: resource.fallback(Amount::Request),
            default_limit,
        }
    }

    /// Returns the request and the limit that are closest to `given`. Only a free amount changes.
    fn fit(
        &self,
        given: (Option<f64>, Option<f64>),
        is_request_free: bool,
        is_limit_free: bool,
    ) -> (f64, Option<f64>) {
        let clamp = |value: f64| value.max(self.min).min(self.max);
        let mut request = given.0.unwrap_or(self.default_request);
        if is_request_free {
            request = clamp(request);
        }
        let Some(mut limit) = given.1.or(self.default_limit) else { return (request, None) };
        if is_limit_free {
            limit = clamp(limit.max(request));
        }
        if is_request_free {
            request = request.max(limit / self.max_ratio).min(limit);
        } else if is_limit_free {
            limit = limit.min(request * self.max_ratio);
        }
        (request, Some(limit))
    }
}

/// Returns a warning for each quota or pod maximum that has room for `count` pods only without their
/// sidecars. `sidecar` and `redirect` are the `resources` of the injected containers.
pub(crate) fn room_warnings(
    spec: &PodSpec,
    sidecar: &Value,
    redirect: &Value,
    count: u32,
    constraints: &[Constraint],
) -> Vec<String> {
    let warning = |constraint: &Constraint| {
        let resource = constraint.resource;
        let (amount, room, count) = match constraint.rule {
            Rule::Room(amount, room) => (amount, room, f64::from(count)),
            Rule::PodMax(max) => (Amount::Limit, max, 1.0),
            _ => return None,
        };
        let default_limit = constraints.iter().find_map(|other| match other.rule {
            Rule::DefaultLimit(limit) if other.resource == resource => Some(limit),
            _ => None,
        });
        let of_container = |container: &Container| {
            let given = container.resources.as_ref();
            let limit = given.and_then(|given| resource.read(given.limits.as_ref()));
            let request = given.and_then(|given| resource.read(given.requests.as_ref()));
            match amount {
                Amount::Request => request.or(limit),
                Amount::Limit => limit.or(default_limit),
            }
        };
        let own: f64 = spec.containers.iter().filter_map(of_container).sum();
        let of_injected =
            |resources: &Value| quantity_value(&resources[amount.list()][resource.name()]);
        // The redirect container ends before the application starts.
        let added =
            of_injected(sidecar)? + (of_injected(redirect).unwrap_or_default() - own).max(0.0);
        let fits = |each: f64| each * count <= room + TOLERANCE;
        (fits(own) && !fits(own + added)).then(|| {
            format!(
                "its pods will be rejected, because {} has no room for the sidecar's {} of {}.{}: \
                 raise it, or lower the annotation {LICTOR_PREFIX}{}",
                constraint.object,
                resource.format(added),
                amount.list(),
                resource.name(),
                resource.annotation(amount)
            )
        })
    };
    constraints.iter().filter_map(warning).collect()
}

#[cfg(test)]
mod tests;
