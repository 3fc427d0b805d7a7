//! Tests of the sidecar's resources under LimitRanges and ResourceQuotas.

use serde_json::json;

use super::*;

fn range(item: Value) -> Vec<Constraint> {
    let range = json!({"metadata": {"name": "sizes"}, "spec": {"limits": [item]}});
    Constraint::of_limit_range(&serde_json::from_value(range).unwrap())
}

fn quota(hard: Value, used: Value) -> Vec<Constraint> {
    let quota =
        json!({"metadata": {"name": "team"}, "spec": {"hard": hard}, "status": {"used": used}});
    Constraint::of_quota(&serde_json::from_value(quota).unwrap())
}

fn fitted(annotations: &[(&str, &str)], constraints: &[Constraint]) -> Result<Value, String> {
    let pairs =
        Pairs::from_iter(annotations.iter().map(|(name, value)| {
            (format!("lictor.dev/sidecar-proxy-{name}"), (*value).to_owned())
        }));
    let chart = lictor_operator_base::config::Sidecar::default().resources;
    let mut resources = crate::resources::resources(&pairs, &chart, None).unwrap();
    fit(&mut resources, &pairs, constraints).map_err(|error| error.to_string())?;
    Ok(resources)
}

#[test]
fn chart_amounts_are_adjusted_only_as_far_as_needed() {
    let container = |mut item: Value| {
        item["type"] = "Container".into();
        range(item)
    };
    for (constraints, expected) in [
        (Vec::new(), ["10m", "", "16Mi", "64Mi"]),
        (quota(json!({"pods": "9", "requests.cpu": "4"}), json!({})), ["10m", "", "16Mi", "64Mi"]),
        (quota(json!({"limits.cpu": "4"}), json!({})), ["10m", "500m", "16Mi", "64Mi"]),
        (
            container(json!({"min": {"cpu": "0.1", "memory": "128Mi"}})),
            ["100m", "", "128Mi", "128Mi"],
        ),
        (
            container(json!({"max": {"cpu": "300m", "memory": "50M"}})),
            ["10m", "300m", "16Mi", "50000000"],
        ),
        (
            container(
                json!({"default": {"cpu": "1"}, "maxLimitRequestRatio": {"cpu": "3", "memory": "2"}}),
            ),
            ["334m", "1000m", "32Mi", "64Mi"],
        ),
    ] {
        let resources = fitted(&[], &constraints).unwrap();
        let paths = ["/requests/cpu", "/limits/cpu", "/requests/memory", "/limits/memory"];
        let amounts =
            paths.map(|path| resources.pointer(path).and_then(Value::as_str).unwrap_or_default());
        assert_eq!(amounts, expected, "{constraints:?}");
    }
}

#[test]
fn annotated_amount_stays_or_is_rejected_with_the_fix() {
    let constraints = range(json!({"type": "Container", "min": {"memory": "32Mi"},
        "maxLimitRequestRatio": {"cpu": "2"}}));
    let resources = fitted(&[("cpu-request", "0.05")], &constraints).unwrap();
    assert_eq!(
        (&resources["requests"]["cpu"], &resources["limits"]["cpu"]),
        (&json!("0.05"), &json!("100m"))
    );
    let error = fitted(&[("memory-limit", "20Mi")], &constraints).unwrap_err();
    assert!(error.starts_with("LimitRange sizes needs memory of at least 32Mi"), "{error}");
    assert!(error.ends_with("sidecar-proxy-memory-limit"), "{error}");
}

#[test]
fn warns_only_if_the_sidecars_make_the_difference() {
    let app = json!({"name": "app", "resources": {"limits": {"cpu": "1"}}});
    let spec: PodSpec = serde_json::from_value(json!({"containers": [app]})).unwrap();
    let warnings = |count, constraints: &[Constraint]| {
        room_warnings(&spec, &fitted(&[], constraints).unwrap(), &Value::Null, count, constraints)
    };
    let constraints = quota(json!({"limits.cpu": "4"}), json!({"limits.cpu": "1"}));
    assert_eq!([2, 3, 4].map(|count| warnings(count, &constraints).len()), [0, 1, 0]);
    let text = &warnings(3, &constraints)[0];
    assert!(
        text.contains("ResourceQuota team has no room for the sidecar's 500m of limits.cpu"),
        "{text}"
    );
    assert_eq!(warnings(9, &range(json!({"type": "Pod", "max": {"memory": "32Mi"}}))).len(), 1);
}

#[test]
fn redirect_container_counts_beside_the_sidecar() {
    let app = json!({"name": "app", "resources": {"limits": {"cpu": "50m"}}});
    let spec: PodSpec = serde_json::from_value(json!({"containers": [app]})).unwrap();
    for (hard, count) in [("590m", 1), ("600m", 0)] {
        let constraints = quota(json!({"limits.cpu": hard}), json!({}));
        let sidecar = fitted(&[], &constraints).unwrap();
        let mut redirect = sidecar.clone();
        lower_for_redirect(&mut redirect);
        assert_eq!(redirect["limits"]["cpu"], "100m");
        assert_eq!(room_warnings(&spec, &sidecar, &redirect, 1, &constraints).len(), count);
    }
}
