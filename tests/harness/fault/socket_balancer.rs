//! Replaces an address inside `connect()`, as network plugins with eBPF do for a Service.

use std::{net::Ipv4Addr, process::Command};

use crate::{cgroup::Cgroup, machine::Machine};

/// A cgroup whose processes reach another address than they dial.
#[derive(Debug)]
pub struct SocketBalancer(Cgroup);

impl SocketBalancer {
    pub fn new(machine: &Machine, dialed: Ipv4Addr, real: Ipv4Addr) -> Self {
        let name = format!("{}-balancer", machine.namespace().name());
        let group = Cgroup::v2(&name).expect("this fault needs cgroup v2");
        let mut python = Command::new("python3");
        python.args(["-c", include_str!("socket_balancer.py")]).arg(group.path());
        let output = python.args([dialed.to_string(), real.to_string()]).output();
        assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");
        Self(group)
    }

    /// Returns a command that runs `command` behind the balancer.
    pub fn wrap(&self, command: &Command) -> Command {
        self.0.wrap(command)
    }
}
