use serde_json::{Value, json};

use super::{assert_accepted, assert_rejected, entry};

#[test]
fn links_need_distinct_names_and_a_verifiable_server_name() {
    let gateway =
        |link: Value| entry("terminating-gateway", json!({"Services": [{"Name": "db"}, link]}));
    let with_tls = |sni: &str| json!({"Name": "*", "CAFile": "/ca.pem", "SNI": sni});
    for (link, path, problem) in [
        (json!({"Name": "DB"}), "Services[1].Name \"DB\"", "same service as \"db\""),
        (json!({"Name": "*", "SNI": "a.example"}), "Services[1].SNI \"a.example\"", "add CAFile"),
        (with_tls("a.example:443"), "Services[1].SNI \"a.example:443\"", "not a valid TLS"),
        (with_tls("*.example"), "Services[1].SNI", "not a valid TLS"),
    ] {
        assert_rejected(&gateway(link), path, problem);
    }
    for sni in ["", "a.example", "192.0.2.1"] {
        assert_accepted(&gateway(with_tls(sni)));
    }
}

#[test]
fn destination_addresses_are_ip_addresses_or_host_names() {
    let defaults = |address: &str| {
        entry("service-defaults", json!({"Destination": {"Addresses": [address], "Port": 443}}))
    };
    for address in ["", "db.example:443", "[2001:db8::1]:443", "192.0.2.256", "a..example"] {
        let path = format!("Destination.Addresses[0] {address:?}");
        assert_rejected(&defaults(address), &path, "Destination.Port");
    }
    for address in ["db", "DB.example.", "192.0.2.1", "2001:db8::1", "[2001:db8::1]"] {
        assert_accepted(&defaults(address));
    }
}
