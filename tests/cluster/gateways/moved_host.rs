//! The host name of an external service gets another address.

use std::net::Ipv4Addr;

use harness::Network;
use serde_json::json;

use crate::{
    federation::{put, wait_for},
    host::{Host, call_upstream, write_entry},
};

#[test]
fn pooled_connections_follow_the_host_name() {
    let network = Network::new();
    let mut host = Host::new(network.machine("dev", Ipv4Addr::new(10, 0, 0, 1)));
    host.machine.launch_exactly(&["-dev"]);
    let services = [
        json!({"Name": "pay", "Address": "pay.test", "Port": 8080}),
        json!({"Name": "egress", "Kind": "terminating-gateway", "Address": "127.0.0.1", "Port": 8443}),
    ];
    wait_for("a leader", || put(&host.machine, "/v1/kv/ready", &json!(true)));
    for service in services {
        host.machine.put("/v1/agent/service/register", &service.to_string());
    }
    write_entry(
        &host.machine,
        &json!({"Kind": "service-defaults", "Name": "pay", "Protocol": "http"}),
    );
    write_entry(
        &host.machine,
        &json!({"Kind": "terminating-gateway", "Name": "egress", "Services": [{"Name": "pay"}]}),
    );
    host.spawn("egress", "consul connect proxy -gateway terminating -proxy-id egress");
    host.spawn("web", "consul connect proxy -service web -upstream pay:9001");
    for (name, number) in [("old", 2), ("new", 3)] {
        let address = Ipv4Addr::new(127, 0, 0, number);
        // The server keeps its connections open.
        let script = format!(
            r"while read -r line; do [ ${{#line}} -gt 1 ] || printf 'HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n{name}'; done"
        );
        std::fs::write(host.machine.dir().join(name), script).unwrap();
        host.spawn(name, &format!("socat TCP4-LISTEN:8080,bind={address},fork 'EXEC:sh {name}'"));
        host.machine.write_hosts([(address, "pay.test")]);
        host.wait_for_output(&call_upstream(9001, "/"), name);
    }
}
