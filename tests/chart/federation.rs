//! Checks the chart as a primary and as a secondary datacenter.

use serde_json::{Value, json};

use crate::{
    helm,
    notes::install_notes,
    released::{find_object, parse_settings_file},
    render_values, run,
};

/// Returns the rendered object `kind/name` as JSON.
fn object(render: &str, name: &str) -> Value {
    serde_json::to_value(find_object(render, name)).expect("manifests have only string keys")
}

fn server_pod(render: &str) -> Value {
    object(render, "StatefulSet/lictor-server")["spec"]["template"]["spec"].take()
}

/// Returns the Secret keys that the server pods use, as sorted `SECRET/KEY` strings.
fn secret_keys(pod: &Value) -> Vec<String> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut keys = Vec::new();
    let mut add = |secret: &Value, key: &Value| {
        keys.extend(secret.as_str().zip(key.as_str()).map(|(name, key)| format!("{name}/{key}")));
    };
    for variable in list(&pod["containers"][0]["env"]) {
        let reference = &variable["valueFrom"]["secretKeyRef"];
        add(&reference["name"], &reference["key"]);
    }
    for source in list(&pod["volumes"][1]["projected"]["sources"]) {
        for item in list(&source["secret"]["items"]) {
            add(&source["secret"]["name"], &item["key"]);
        }
    }
    keys.sort();
    keys.dedup();
    keys
}

#[test]
#[ignore = "needs helm"]
fn secondary_takes_all_keys_from_one_secret() {
    let render = run(&helm(), "template", "secondary", &[]).expect("the values are valid");
    let config = parse_settings_file(&render, "server");
    assert_eq!(config["primary_datacenter"], "dc1");
    assert_eq!(config["retry_join_wan"], json!(["10.0.0.1", "mesh.example"]));
    assert_eq!(config["ports"]["serf_wan"], 8302);
    let acl = json!({"enabled": true, "default_policy": "deny", "enable_token_replication": true});
    assert_eq!(config["acl"], acl);
    assert_eq!(config["kubernetes"].get("bootstrap_token_secret"), None);
    let operator = parse_settings_file(&render, "operator");
    assert_eq!(operator["servers"]["federated"], true);
    assert_eq!(operator["servers"]["makeKeys"], false);

    let pod = server_pod(&render);
    let keys = ["caCert", "gossipEncryptionKey", "replicationToken", "tls.crt", "tls.key"];
    assert_eq!(secret_keys(&pod), keys.map(|key| format!("federation/{key}")));
    let container = &pod["containers"][0];
    let arguments = container["args"].to_string();
    assert!(!arguments.contains("GOSSIP_KEY") && !arguments.contains("gossip.json"), "{arguments}");
    // Kubelet expands only references to earlier variables.
    let last = container["env"].as_array().and_then(|all| all.last()).expect("a variable");
    assert_eq!(last["name"], "CONSUL_LOCAL_CONFIG");
    let secrets: Value = serde_json::from_str(last["value"].as_str().expect("text")).expect("JSON");
    let tokens = json!({"replication": "$(REPLICATION_TOKEN)"});
    assert_eq!(secrets, json!({"encrypt": "$(GOSSIP_KEY)", "acl": {"tokens": tokens}}));
}

#[test]
#[ignore = "needs helm"]
fn secondary_accepts_the_secret_values_of_consuls_chart() {
    let values = "
global:
  datacenter: dc2
  federation: {enabled: true, primaryDatacenter: dc1, joinAddresses: [10.0.0.1]}
  tls:
    caCert: {secretName: consul, secretKey: caCert}
    caKey: {secretName: consul, secretKey: caKey}
  gossipEncryption: {secretName: consul, secretKey: gossipEncryptionKey}
  acls: {replicationToken: {secretName: consul, secretKey: replicationToken}}
";
    let render = render_values(&helm(), values).expect("the values are valid");
    let keys = ["caCert", "caKey", "gossipEncryptionKey", "replicationToken"];
    assert_eq!(secret_keys(&server_pod(&render)), keys.map(|key| format!("consul/{key}")));
}

/// Old and new servers must trust each other during the rolling update.
#[test]
#[ignore = "needs helm"]
fn existing_release_becomes_a_primary_by_opening_one_port() {
    let helm = helm();
    let before = run(&helm, "template", "ha", &[]).expect("the values are valid");
    let after = run(&helm, "template", "ha", &["--set=global.federation.enabled=true"]);
    let after = after.expect("the values are valid");
    let mut config = parse_settings_file(&before, "server");
    config["ports"]["serf_wan"] = 8302.into();
    assert_eq!(parse_settings_file(&after, "server"), config);
    let (mut old, new) = (server_pod(&before), server_pod(&after));
    old["containers"][0]["ports"] = new["containers"][0]["ports"].clone();
    assert_eq!(old, new);
}

#[test]
#[ignore = "needs helm"]
fn network_policy_admits_other_datacenters_in_both_directions() {
    let render = run(&helm(), "template", "secondary", &[]).expect("the values are valid");
    let policy = object(&render, "NetworkPolicy/lictor-server");
    let ports = json!([{"port": 8300}, {"port": 8302}, {"port": 8302, "protocol": "UDP"}]);
    let block = json!({"ipBlock": {"cidr": "10.0.0.0/24"}});
    let own = json!({"podSelector": policy["spec"]["podSelector"]});
    assert_eq!(policy["spec"]["ingress"][2], json!({"ports": ports, "from": [own, block]}));
    assert_eq!(policy["spec"]["egress"][2], json!({"ports": ports, "to": [block]}));
}

#[test]
#[ignore = "needs helm"]
fn incomplete_and_unsafe_values_are_rejected_with_advice() {
    let helm = helm();
    for (setting, expected) in [
        ("global.federation.enabled=false", "secretName needs global.federation.enabled"),
        ("global.federation.primaryDatacenter=", "primaryDatacenter is missing"),
        ("global.datacenter=dc1", "give a secondary its own name"),
        ("global.federation.joinAddresses=null", "joinAddresses is missing"),
        ("global.federation.secretName=", "global.federation.secretName is missing"),
        ("global.federation.createFederationSecret=true", "does not export the CA's private key"),
        ("global.acls.storeBootstrapToken=true", "does not work in a secondary"),
        ("global.acls.bootstrapToken.secretName=own", "does not work in a secondary"),
        ("server.enabled=false", "global.federation.enabled needs servers in this cluster"),
        ("server.networkPolicy.otherDatacenters=null", "blocks federation"),
        ("server.extraConfig.primary_datacenter=dc3", "use global.federation.primaryDatacenter"),
        ("server.extraEnvironmentVars.CONSUL_LOCAL_CONFIG=x", "holds the federation's secrets"),
    ] {
        let rejection = run(&helm, "template", "secondary", &[&format!("--set={setting}")]);
        let rejection = rejection.expect_err(setting);
        assert!(rejection.contains(expected), "{setting}: {rejection}");
    }
}

#[test]
#[ignore = "needs helm"]
fn notes_of_a_secondary_do_not_suggest_an_acl_bootstrap() {
    let settings = "global.datacenter=dc2,global.federation.enabled=true,\
                    global.federation.primaryDatacenter=dc1,global.federation.secretName=keys,\
                    global.federation.joinAddresses={10.0.0.1}";
    let notes = install_notes(&helm(), settings);
    assert!(notes.contains("replication status") && !notes.contains("acl bootstrap"), "{notes}");
}
