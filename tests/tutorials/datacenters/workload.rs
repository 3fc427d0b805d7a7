//! A registered service with its application and its sidecar.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use harness::{Process, binary::binary, fetch, ports, wait::pause};
use serde_json::{Value, json};

use super::member::{LIMIT, Member, merged};
use crate::Web;

/// The application responds with the name of its datacenter.
pub(super) struct Workload {
    name: String,
    upstream_ports: Vec<u16>,
    _sidecar: Process,
    _application: Web,
}

impl Workload {
    /// Each of the `upstreams` gets a free port. The service's only check has its name as its ID.
    pub(super) fn start(member: &Member, name: &str, upstreams: &[Value]) -> Self {
        let application = Web::start(member.agent.dir(), &member.datacenter, &[]);
        let upstream_ports: Vec<u16> = upstreams.iter().map(|_| ports::free()).collect();
        let upstreams: Vec<Value> = std::iter::zip(upstreams, &upstream_ports)
            .map(|(upstream, port)| merged(json!({"LocalBindPort": port}), upstream))
            .collect();
        let sidecar = json!({
            "Port": ports::free(),
            "Check": {"CheckID": name, "TTL": "1h", "Status": "passing"},
            "Proxy": {"Upstreams": upstreams},
        });
        let service =
            json!({"Name": name, "Port": application.port, "Connect": {"SidecarService": sidecar}});
        member.must("PUT /v1/agent/service/register", &service);

        let mut command = Command::new(binary("lictor"));
        command.args(["connect", "proxy", "-sidecar-for", name]);
        command.env("CONSUL_HTTP_ADDR", member.http_address());
        let sidecar = Process::start(&mut command, &member.agent.dir().join(format!("{name}.log")));
        Self { name: name.to_owned(), upstream_ports, _sidecar: sidecar, _application: application }
    }

    /// Sends a request to the upstream at position `upstream`, on a new connection. Returns the
    /// body, which is empty if the connection fails.
    pub(super) fn call(&self, upstream: usize) -> String {
        fetch::get(&format!("http://127.0.0.1:{}/", self.upstream_ports[upstream]))
    }

    /// Waits until [`Workload::call`] returns `expected`.
    #[track_caller]
    pub(super) fn wait_for_response(&self, upstream: usize, expected: &str) {
        let deadline = Instant::now() + LIMIT;
        loop {
            let body = self.call(upstream);
            if body == expected {
                return;
            }
            let (name, is_late) = (&self.name, Instant::now() >= deadline);
            assert!(!is_late, "upstream {upstream} of {name} returns {body:?}, not {expected:?}");
            pause(Duration::from_millis(20));
        }
    }
}

/// Returns an upstream definition. An empty `datacenter` means the caller's.
pub(super) fn upstream(service: &str, datacenter: &str) -> Value {
    json!({"DestinationName": service, "Datacenter": datacenter})
}

/// Starts `api` and `web` in both datacenters. Returns the `api` workloads, then the `web`
/// workloads, whose only upstream is `api` in the other datacenter.
pub(super) fn start_crossing_pairs(one: &Member, other: &Member) -> ([Workload; 2], [Workload; 2]) {
    let apis = [one, other].map(|member| Workload::start(member, "api", &[]));
    let callers = [(one, other), (other, one)]
        .map(|(from, to)| Workload::start(from, "web", &[upstream("api", &to.datacenter)]));
    (apis, callers)
}
