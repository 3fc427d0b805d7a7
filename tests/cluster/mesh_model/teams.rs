//! Rotates tokens, and makes the requests of another team and of a caller without a token.

use serde_json::json;

use super::{
    deployment::{Deployment, create_token, put},
    model::Model,
    registration::Registration,
    secrets,
    topology::{Dc, Node, Part},
};
use crate::federation::{self, get, wait_for};

pub(super) fn intrude(mesh: &Deployment, model: &Model) {
    let write = json!({"policy": "write", "intentions": "write"});
    let rules = json!({"service": {"DB": write, "blog": write}}).to_string();
    let name = format!("intruder-{}", rand::random::<u64>());
    // A write in the secondary returns once both datacenters have it.
    let secondary = mesh.server(model, Dc::Dc2);
    put(secondary, "/v1/acl/policy", &json!({"Name": name, "Rules": rules}));
    let request = json!({"Policies": [{"Name": name}]});
    let token = wait_for("a new token", || federation::put(secondary, "/v1/acl/token", &request));
    let secret = token["SecretID"].as_str().unwrap();
    let commands = [
        "config delete -kind service-resolver -name DB",
        "config delete -kind service-defaults -name DB",
        "services register -kind mesh-gateway -name blog -port 9",
    ];
    for dc in Dc::ALL {
        for command in commands {
            let output = mesh.server(model, dc).sh(&format!("consul {command} -token {secret}"));
            assert!(
                String::from_utf8_lossy(&output.stderr).contains("security rule"),
                "{command}: {output:?}"
            );
        }
    }
    secrets::expect_denials(mesh, &token, Dc::ALL.len() * commands.len());
}

pub(super) fn weaken_acl_file(mesh: &mut Deployment, node: Node) {
    for config in [json!({"acl": {"default_policy": "allow"}}), json!({})] {
        mesh.machine(node).write_config("weak.json", &config);
        mesh.upgrade_agent(node);
        wait_for("the refusal of a caller without a token", || {
            let command = "CONSUL_HTTP_TOKEN= consul services register -name intruder";
            let output = mesh.machine(node).sh(command);
            assert!(!output.status.success(), "{output:?}");
            let error = String::from_utf8_lossy(&output.stderr).into_owned();
            if error.contains("lacks permission") { Ok(()) } else { Err(error) }
        });
    }
}

pub(super) fn rotate_token(mesh: &mut Deployment, model: &Model, part: Part, revokes: bool) {
    let new = create_token(mesh.server(model, Dc::Dc1), &Registration::of(part));
    let old = mesh.tokens.insert(part, new.clone()).unwrap();
    mesh.write_token_file(part);
    let server = mesh.server(model, part.node().unwrap().dc());
    for (token, count) in [(&new, 1), (&old, 0)] {
        wait_for("the proxy to use only the new token", || {
            let found = get(
                server,
                &format!("/v1/internal/token-proxies/{}", token["AccessorID"].as_str().unwrap()),
            )?;
            let is_done = found["Proxies"].as_array().unwrap().len() == count
                && found["HasCertificates"] == true;
            if is_done { Ok(()) } else { Err(found.to_string()) }
        });
    }
    if revokes {
        mesh.delete_token(model, &old, true);
    }
}
