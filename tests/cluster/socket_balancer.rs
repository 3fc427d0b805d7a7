//! A network plugin that replaces Service addresses before a transparent proxy sees them.

use std::net::Ipv4Addr;

use harness::{Network, Process, fault::socket_balancer::SocketBalancer};
use http::Method;
use serde_json::json;

use crate::federation::{send_until_accepted, wait_for};

#[test]
fn doctor_reports_addresses_that_ebpf_replaces_but_not_those_of_nat() {
    let network = Network::new();
    let mut machine = network.machine("server", Ipv4Addr::new(10, 0, 0, 1));
    machine.start(&["-server", "-bootstrap-expect=1", "-client=0.0.0.0", "-grpc-port=8502"]);
    let balancer = SocketBalancer::new(&machine, Ipv4Addr::new(10, 96, 0, 1), machine.address());
    // As with kube-proxy, this address changes only after the mesh's rules have seen it.
    let output = machine.sh("ip route add 10.96.0.0/16 dev eth0 && \
         iptables -t nat -A OUTPUT -d 10.96.0.2 -j DNAT --to-destination 10.0.0.1");
    assert!(output.status.success(), "{output:?}");

    let _proxies = [("rewritten", 1), ("translated", 2)].map(|(name, host)| {
        let connect = json!({"SidecarService": {"Proxy": {"Mode": "transparent",
            "TransparentProxy": {"OutboundListenerPort": 15000 + host}}}});
        let service = json!({"Name": name, "Port": 8080, "Connect": connect});
        send_until_accepted(&machine, &Method::PUT, "/v1/agent/service/register", &service);
        let mut proxy = machine.command("consul");
        proxy.args(["connect", "proxy", "-sidecar-for", name]);
        proxy.arg(format!("-grpc-addr=10.96.0.{host}:8502"));
        let process = Process::start(&mut balancer.wrap(&proxy), &machine.dir().join(name));
        wait_for("the proxy's port", || {
            let output = machine.sh(&format!("ss -Hltn sport = 1500{host} | grep ."));
            output.status.success().then_some(()).ok_or_else(|| format!("{output:?}"))
        });
        process
    });
    let report = wait_for("the finding", || {
        let report = machine.stdout("consul doctor");
        match report.contains("changed 10.96.0.1:8502 to 10.0.0.1:8502") {
            true => Ok(report),
            false => Err(report),
        }
    });
    assert!(report.contains("socketLB.hostNamespaceOnly"), "{report}");
    assert!(!report.contains("10.96.0.2"), "{report}");
}
