//! Header conditions admit harmless requests, even if they are unusual.

use lictor_api::envoy_settings::SUPPORTED_ENVOY_VERSIONS;
use serde_json::json;

use super::start_with_envoy_destination;
use crate::rig::mesh::{CALLER, Mesh};

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn repeated_headers_and_text_outside_ascii_are_compared() {
    let [newest, .., oldest] = SUPPORTED_ENVOY_VERSIONS;
    for version in [newest, oldest] {
        let pair = start_with_envoy_destination(Mesh::start("http"), version);
        let permissions = json!([
            { "Action": "deny", "HTTP": { "Header": [{ "Name": "user", "Regex": "r..t" }] } },
            { "Action": "allow", "HTTP": { "Header": [{ "Name": "zone", "Prefix": "eu" }] } },
            { "Action": "deny", "HTTP": { "PathPrefix": "/" } },
        ]);
        let sources = json!([{ "Name": CALLER, "Permissions": permissions }]);
        pair.mesh.write_entry("service-intentions", "api", json!({ "Sources": sources }));
        pair.client.wait_for_outcome("GET /", "403");
        for (headers, expected) in [
            ("zone: eu1|zone: eu2", "api-1"),
            ("zone: eu1|zone: eu2|zone: eu3|zone: us", "403"),
            ("zone: eu1|zone: eu2|zone: eu3|zone: eu4|zone: us", "403"),
            ("zone: eu|user: José", "api-1"),
            ("zone: eu|user: rööt", "403"),
        ] {
            let outcome = pair.client.outcome("GET /", &Vec::from_iter(headers.split('|')));
            assert_eq!(outcome, expected, "{version} {headers}");
        }
    }
}
