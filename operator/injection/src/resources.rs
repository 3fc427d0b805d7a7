//! Computes the sidecar's resource requests and limits.
//!
//! Kubernetes rejects a request that exceeds its limit. If a pod annotation conflicts with a chart
//! default in this way, the default is adjusted.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::PodSpec;
use lictor_operator_base::annotations::{self, Pairs};
use serde_json::{Value, json};

use crate::{quantity, validate::InjectionError};

/// A smaller limit is a mistake in the unit, such as `128m` or `128`. The container could not start.
const MIN_MEMORY_LIMIT: f64 = 1024.0 * 1024.0;

/// Kubernetes quantities by resource name, for example `cpu: 10m`.
type ResourceQuantities = BTreeMap<String, Value>;

/// Returns `requests` and `limits`: the chart's defaults, overridden by pod annotations.
///
/// Fails if an annotation is not a quantity, or if an annotated request exceeds an annotated limit.
pub(crate) fn resources(
    pairs: &Pairs,
    chart: &BTreeMap<String, ResourceQuantities>,
    spec: Option<&PodSpec>,
) -> Result<Value, InjectionError> {
    // Container resources must fit within pod-level resources, so skip the chart's defaults if the
    // pod sets pod-level resources.
    let is_shared = spec.is_some_and(|spec| spec.resources.is_some());
    let default = |list: &str| match chart.get(list) {
        Some(amounts) if !is_shared => amounts.clone(),
        _ => ResourceQuantities::new(),
    };
    let (mut requests, mut limits) = (default("requests"), default("limits"));
    let requested = apply_annotated_quantities(pairs, "request", &mut requests)?;
    let limited = apply_annotated_quantities(pairs, "limit", &mut limits)?;
    for (resource, limit) in &mut limits {
        let Some(request) = requests.get_mut(resource) else { continue };
        if quantity_value(request) <= quantity_value(limit) {
            continue;
        }
        match (requested.contains(resource), limited.contains(resource)) {
            (true, true) => {
                let (request, limit) = (quantity_string(request), quantity_string(limit));
                return Err(InjectionError::AboveLimit {
                    resource: resource.clone(),
                    request,
                    limit,
                });
            }
            (false, true) => request.clone_from(limit),
            _ => limit.clone_from(request),
        }
    }
    if is_shared {
        // The application containers may already use the whole pod-level request. Request 0
        // explicitly, because Kubernetes defaults a missing request to the limit.
        requests = limits.keys().map(|resource| (resource.clone(), "0".into())).collect();
    }
    Ok(json!({"requests": requests, "limits": limits}))
}

/// Copies the sidecar's CPU and memory quantities from the pod's annotations into `amounts`. `kind`
/// is `request` or `limit`. Returns the names of the resources that have an annotation.
fn apply_annotated_quantities(
    pairs: &Pairs,
    kind: &str,
    amounts: &mut ResourceQuantities,
) -> Result<BTreeSet<String>, InjectionError> {
    let mut given = BTreeSet::new();
    for resource in ["cpu", "memory"] {
        let name = format!("sidecar-proxy-{resource}-{kind}");
        let (minimum, expected) = match (resource, kind) {
            ("memory", "limit") => (MIN_MEMORY_LIMIT, "a quantity of at least 1Mi"),
            _ => (0.0, "a quantity"),
        };
        // A limit of 0 means no limit.
        let is_usable = |value: &f64| *value >= minimum || *value <= 0.0;
        let quantity =
            |text: &str| quantity::parse(text).filter(is_usable).map(|_| text.to_owned());
        if let Some(text) = annotations::parse(pairs, &name, expected, quantity)? {
            amounts.insert(resource.to_owned(), text.into());
            given.insert(resource.to_owned());
        }
    }
    Ok(given)
}

pub(crate) fn quantity_value(quantity: &Value) -> Option<f64> {
    quantity.as_f64().or_else(|| quantity::parse(quantity.as_str()?))
}

fn quantity_string(quantity: &Value) -> String {
    quantity.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resources(annotations: &[(&str, &str)]) -> Result<Value, String> {
        let pairs = annotations
            .iter()
            .map(|(name, value)| (format!("lictor.dev/sidecar-proxy-{name}"), (*value).to_owned()));
        let (pairs, chart) =
            (pairs.collect::<Pairs>(), lictor_operator_base::config::Sidecar::default());
        super::resources(&pairs, &chart.resources, None).map_err(|error| error.to_string())
    }

    #[test]
    fn annotations_override_and_adjust_chart_defaults() {
        let check = |annotations: &[(&str, &str)], requests: Value, limits: Value| {
            let expect = json!({"requests": requests, "limits": limits});
            assert_eq!(resources(annotations).unwrap(), expect, "{annotations:?}");
        };
        check(&[], json!({"cpu": "10m", "memory": "16Mi"}), json!({"memory": "64Mi"}));
        check(
            &[("memory-request", "1e8"), ("cpu-limit", "1")],
            json!({"cpu": "10m", "memory": "1e8"}),
            json!({"cpu": "1", "memory": "1e8"}),
        );
        check(
            &[("memory-limit", "8Mi"), ("cpu-limit", "0")],
            json!({"cpu": "0", "memory": "8Mi"}),
            json!({"cpu": "0", "memory": "8Mi"}),
        );
    }

    #[test]
    fn rejects_invalid_quantity_and_request_above_limit() {
        let refused = |annotations| resources(annotations).unwrap_err();
        let message = refused(&[("cpu-request", "10 m")]);
        assert_eq!(message, "sidecar-proxy-cpu-request: \"10 m\" is not a quantity");
        let message = refused(&[("memory-limit", "128m")]);
        assert!(message.ends_with("\"128m\" is not a quantity of at least 1Mi"), "{message}");
        let message = refused(&[("cpu-request", "2"), ("cpu-limit", "1500m")]);
        assert_eq!(message, "sidecar-proxy-cpu-request: \"2\" is more than the limit, \"1500m\"");
    }

    #[test]
    fn sidecar_shares_pod_level_resources() {
        let spec = json!({"containers": [], "resources": {"requests": {"cpu": "1"}}});
        let spec: PodSpec = serde_json::from_value(spec).unwrap();
        let chart = lictor_operator_base::config::Sidecar::default().resources;
        let shared = super::resources(&Pairs::new(), &chart, Some(&spec)).unwrap();
        assert_eq!(shared, json!({"requests": {}, "limits": {}}));
        let own = ["cpu-request", "memory-limit"]
            .map(|name| (format!("lictor.dev/sidecar-proxy-{name}"), "8M".to_owned()));
        let shared = super::resources(&own.into(), &chart, Some(&spec)).unwrap();
        assert_eq!(shared, json!({"requests": {"memory": "0"}, "limits": {"memory": "8M"}}));
    }
}
