//! The connections of a transparent caller to services outside the mesh.

use serde_json::{Value, json};

use super::egress::{
    Egress, HTTP_HOST, MAIL_HOST, OTHER_TLS_HOST, OUTSIDE_ADDRESS, SHOP, SHOP_ADDRESS, TLS_HOST,
    dig, through_gateway,
};
use crate::host::{NO_RESPONSE, create_token, curl, write_entry, write_intention};

struct Destination {
    /// The name of the service and of its outside server.
    name: &'static str,
    protocol: &'static str,
    address: String,
    port: u16,
    /// A shell command that prints the server's response.
    call: String,
    /// The output of `call` for a denied caller.
    refusal: &'static str,
}

/// The firewall rules do not redirect the connections of root.
fn as_application(command: &str) -> String {
    format!("setpriv --reuid=65534 --regid=65534 --clear-groups {command}")
}

fn call_https(egress: &Egress, host: &str) -> String {
    let ca = egress.ca_file.display();
    as_application(&curl(&format!(
        "--cacert '{ca}' --resolve {host}:443:{OUTSIDE_ADDRESS} https://{host}/"
    )))
}

fn call_http(host: &str) -> String {
    as_application(&curl(&format!("--resolve {host}:80:{OUTSIDE_ADDRESS} http://{host}/")))
}

/// Returns destinations that are recognized by IP address, by TLS server name, by HTTP host, and by
/// the address of a host name.
fn destinations(egress: &Egress) -> [Destination; 4] {
    let tcp = |name: &'static str, address: &str, port: u16, call: String| Destination {
        name,
        protocol: "tcp",
        address: address.to_owned(),
        port,
        call,
        refusal: NO_RESPONSE,
    };
    let print = as_application(&curl(&format!("http://{OUTSIDE_ADDRESS}:8007/")));
    let read_greeting = as_application(&format!("socat -u -T 8 TCP4:{MAIL_HOST}:25 STDOUT"));
    [
        tcp("printer", &OUTSIDE_ADDRESS.to_string(), 8007, print),
        tcp("secure", TLS_HOST, 443, call_https(egress, TLS_HOST)),
        Destination {
            protocol: "http",
            refusal: "403",
            ..tcp("www", HTTP_HOST, 80, call_http(HTTP_HOST))
        },
        Destination { refusal: "", ..tcp("mail", MAIL_HOST, 25, read_greeting) },
    ]
}

/// Returns the response of the outside server `name` to a connection that bypasses the gateway.
fn directly(name: &str) -> String {
    format!("{name} for {SHOP_ADDRESS}")
}

pub(super) fn transparent_caller_reaches_virtual_address(egress: &Egress) {
    write_intention(&egress.server, SHOP, "ledger", "allow");
    let call = curl(&format!("http://$({})/", dig("ledger.virtual.consul")));
    egress.shop.wait_for_output(&as_application(&call), &through_gateway("ledger"));
}

pub(super) fn transparent_caller_obeys_links_and_intentions(egress: &Egress) {
    let (server, shop, destinations) = (&egress.server, &egress.shop, destinations(egress));
    for Destination { name, protocol, address, port, call, .. } in &destinations {
        let entry = json!({
            "Kind": "service-defaults", "Name": name, "Protocol": protocol,
            "Destination": {"Addresses": [address], "Port": port},
        });
        write_entry(server, &entry);
        write_intention(server, SHOP, name, "allow");
        shop.assert_output(call, &directly(name), 1);
    }

    egress.link(&Value::from_iter(destinations.iter().map(|it| json!({"Name": it.name}))));
    for Destination { name, call, .. } in &destinations {
        shop.wait_for_output(call, &through_gateway(name));
    }
    // Other names on the same address and port are no destinations.
    shop.assert_output(&call_https(egress, OTHER_TLS_HOST), &directly("secure"), 1);
    shop.assert_output(&call_http("other.example.test"), &directly("www"), 1);

    for Destination { name, call, refusal, .. } in &destinations {
        write_intention(server, SHOP, name, "deny");
        shop.wait_for_output(call, refusal);
        shop.assert_output(call, refusal, 3);
    }

    egress.link(&json!([]));
    for Destination { name, call, .. } in &destinations {
        shop.wait_for_output(call, &directly(name));
    }
}

pub(super) fn only_an_administrator_changes_a_linked_destination(egress: &Egress) {
    let owner = create_token(&egress.server, &["books", "films"]);
    let is_accepted = |name: &str, protocol: &str, port: Option<u16>| {
        let destination = port.map(|port| json!({"Addresses": ["192.0.2.7"], "Port": port}));
        let entry = json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol,
            "Destination": destination});
        let output =
            egress.server.sh(&format!("echo '{entry}' | consul config write -token={owner} -"));
        let is_denied = String::from_utf8_lossy(&output.stderr).contains("mesh:write");
        assert_ne!(output.status.success(), is_denied, "{output:?}");
        !is_denied
    };
    assert!(is_accepted("books", "tcp", Some(1)), "nothing links the service");

    egress.link(&json!([{"Name": "BOOKS"}]));
    assert!(!is_accepted("books", "tcp", Some(2)));
    assert!(is_accepted("books", "http", Some(1)), "the destination is unchanged");
    assert!(is_accepted("films", "tcp", Some(3)), "the link names another service");
    assert!(is_accepted("films", "tcp", None));

    egress.link(&json!([{"Name": "*"}]));
    assert!(!is_accepted("films", "tcp", Some(3)));
    assert!(!is_accepted("books", "tcp", None), "denied callers would connect directly");

    egress.link(&json!([]));
    assert!(is_accepted("books", "tcp", None));
}
