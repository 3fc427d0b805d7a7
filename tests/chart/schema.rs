//! Checks that the chart rejects unknown keys and invalid values, and names the key in the error.

use crate::{
    helm,
    objects::objects,
    rejection, run,
    schema_file::{empty_keys, keys},
};

/// Converts a dotted key to the JSON pointer that helm prints in errors.
fn json_pointer(key: &str) -> String {
    format!("/{}", key.replace('.', "/"))
}

#[test]
#[ignore = "needs helm"]
fn rejects_unknown_keys_at_every_level() {
    let helm = helm();
    let (mut blocks, _) = keys();
    blocks.extend(["operator", "server.storage", "server.resources"].map(str::to_owned));
    let mut paths: Vec<_> = blocks.iter().map(|block| format!("{block}.surprise")).collect();
    paths.push("surprise".to_owned());
    let mut settings: Vec<_> = paths.iter().map(|path| format!("{path}=1")).collect();
    // The block `connectInject.consulNamespaces` is checked only while it is in use.
    settings.push("global.enableConsulNamespaces=true".to_owned());
    let rejection = rejection(&helm, &settings.iter().map(String::as_str).collect::<Vec<_>>());
    for path in paths {
        assert!(rejection.contains(&format!("  {path}: unknown key")), "{path}: {rejection}");
    }
}

#[test]
#[ignore = "needs helm"]
fn rejects_values_of_wrong_type() {
    let helm = helm();
    let (_, leaves) = keys();
    assert!(leaves.len() > 100, "the values are walked: {leaves:?}");
    for wrong in ["[[]]", "1.5"] {
        let settings: Vec<_> = leaves.iter().map(|key| format!("{key}={wrong}")).collect();
        let rejection = rejection(&helm, &settings.iter().map(String::as_str).collect::<Vec<_>>());
        for key in &leaves {
            let line = format!("at '{}", json_pointer(key));
            assert!(rejection.contains(&line), "{key}={wrong}: {rejection}");
        }
    }
}

#[test]
#[ignore = "needs helm"]
fn rejects_values_out_of_range() {
    let helm = helm();
    let wrong = [
        ("global.name", "\"Mesh_1\""),
        ("global.datacenter", "\"\""),
        ("global.domain", "\".consul\""),
        ("global.imagePullPolicy", "\"Sometimes\""),
        ("server.storage", "\"big\""),
        ("server.persistentVolumeClaimRetentionPolicy.whenDeleted", "\"Maybe\""),
        ("connectInject.replicas", "0"),
        ("connectInject.failurePolicy", "\"Retry\""),
        ("connectInject.metrics.address", "\"10.0.0.1\""),
        ("connectInject.networkPolicy.namespaces", "[\"Shop\"]"),
        ("connectInject.k8sDenyNamespaces", "[\"*\"]"),
        ("connectInject.webhookPort", "443"),
        ("externalServers.hosts", "[\"\"]"),
        ("gatewayAPI.classNames", "[\"Edge\"]"),
        ("gatewayAPI.replicas", "0"),
        ("gatewayAPI.maxReplicas", "65536"),
        ("gatewayAPI.service.type", "\"ExternalName\""),
        ("connectInject.apiGateway.managedGatewayClass.serviceType", "\"ExternalName\""),
        ("mesh.defaultIntention", "\"ask\""),
        ("dns.clusterIP", "\"any\""),
        ("syncCatalog.nodePortSyncType", "\"Any\""),
    ];
    let settings = wrong.map(|(key, value)| format!("{key}={value}"));
    let rejection = rejection(&helm, &settings.each_ref().map(String::as_str));
    for (key, value) in wrong {
        assert!(rejection.contains(&json_pointer(key)), "{key}={value}: {rejection}");
    }
}

/// Consul's `values.yaml` has many `null` values, so every template must treat `null` as unset.
#[test]
#[ignore = "needs helm"]
fn null_values_are_treated_as_unset() {
    let helm = helm();
    let empty = empty_keys();
    assert!(empty.len() > 50, "the values are walked: {empty:?}");
    let settings: Vec<_> = empty.iter().map(|key| format!("--set-json={key}=null")).collect();
    let settings: Vec<_> = settings.iter().map(String::as_str).collect();
    let render = run(&helm, "template", "default", &settings).expect("none of them is needed");
    let null = render.lines().find(|line| line.contains("null"));
    assert_eq!(null, None, "neither objects nor settings have it");
}

/// An upgrade that reuses the values of an older chart lacks the blocks that were added since.
#[test]
#[ignore = "needs helm"]
fn missing_blocks_get_their_defaults() {
    let helm = helm();
    let expected = objects(&run(&helm, "template", "default", &[]).expect("valid defaults"));
    let (blocks, _) = keys();
    for depth in 0..3 {
        let blocks = blocks.iter().filter(|block| block.matches('.').count() == depth);
        let settings: Vec<_> = blocks.map(|block| format!("--set-json={block}=null")).collect();
        let settings: Vec<_> = settings.iter().map(String::as_str).collect();
        let render = run(&helm, "template", "default", &settings).expect("defaults are restored");
        assert!(objects(&render) == expected, "{settings:?}");
    }
}
