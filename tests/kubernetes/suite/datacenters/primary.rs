//! A primary datacenter of plain processes with ACLs and TLS. They run in the namespaces of the
//! test cluster's first node, so that they and the pods reach each other directly.

use std::{
    fs,
    path::{Path, PathBuf},
    thread,
};

use harness::binary::binary;
use tempfile::TempDir;

use crate::kubectl::{Cluster, eventually};

/// The definitions of `api`, and of `web` with an upstream to `api` in `dc2`.
const SERVICES: &str = r#"
service {
  name  = "api"
  port  = 18080
  token = "TOKEN"
  connect { sidecar_service {} }
}
service {
  name  = "web"
  port  = 18081
  token = "TOKEN"
  connect {
    sidecar_service {
      proxy {
        upstreams { destination_name = "api", datacenter = "dc2", local_bind_port = 19191 }
      }
    }
  }
}
"#;
const STOP_COMMANDS: &str = "\
touch pids
kill $(cat pids) || true
for pid in $(cat pids); do timeout 30 tail -s 0.1 --pid=$pid -f /dev/null; done";
const LOG_FILES: [&str; 4] = ["server.log", "api.log", "web.log", "gateway.log"];

/// One server and the services `api` and `web` with their sidecars. Dropping this value stops them.
pub(super) struct Primary<'a> {
    cluster: &'a Cluster,
    folder: TempDir,
    /// The directory of the `lictor` binary.
    programs: PathBuf,
    address: String,
}

impl<'a> Primary<'a> {
    pub(super) fn start(cluster: &'a Cluster) -> Self {
        let programs = binary("lictor").parent().expect("a binary has a directory").to_owned();
        let folder = tempfile::tempdir().expect("a temporary directory can be created");
        let address = "jsonpath={.status.addresses[?(@.type==\"InternalIP\")].address}";
        let address = cluster.kubectl(&["get", "node", "node1", "-o", address]);
        let primary = Self { cluster, folder, programs, address };
        let charts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../charts");
        let prepare = format!(
            "ln -s {} charts; mkdir site; echo vm > site/index.html\n\
             lictor init cluster > /dev/null; cat cluster/management.token",
            charts.display()
        );
        let token = primary.run(&prepare).unwrap_or_else(|error| panic!("{error}"));
        primary.write_file("cluster/server-1/services.hcl", &SERVICES.replace("TOKEN", &token));
        let agent = format!("lictor agent -config-dir . -bind {}", primary.address);
        primary.spawn("server", &format!("env -C cluster/server-1 {agent}"));
        primary.spawn("httpd", "busybox httpd -f -p 127.0.0.1:18080 -h site");
        eventually("the primary has registered its services", 30, || {
            let services = primary.run("lictor catalog services")?;
            if services.contains("web-sidecar-proxy") { Ok(()) } else { Err(services) }
        });
        for service in ["api", "web"] {
            primary.spawn(service, &format!("lictor connect proxy -sidecar-for {service}"));
        }
        primary
    }

    pub(super) fn start_mesh_gateway(&self) {
        let flags = format!("-register -service mesh-gateway -address {}:18443", self.address);
        self.spawn("gateway", &format!("lictor connect proxy -gateway mesh {flags}"));
    }

    /// Starts a process in the background, with its output in `NAME.log`.
    fn spawn(&self, name: &str, command: &str) {
        let start = format!("{command} > {name}.log 2>&1 < /dev/null &\necho $! >> pids");
        self.run(&start).unwrap_or_else(|error| panic!("{error}"));
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) fn write_file(&self, name: &str, text: &str) {
        fs::write(self.folder.path().join(name), text).expect("the folder is writable");
    }

    /// Calls `api` in `dc2` through the sidecar of `web`.
    pub(super) fn call_secondary(&self) -> Result<String, String> {
        self.run("timeout 5 busybox wget -Y off -qO- http://127.0.0.1:19191")
    }

    /// Runs shell commands in the primary's folder, with the management token.
    pub(super) fn run(&self, commands: &str) -> Result<String, String> {
        let (folder, programs) = (self.folder.path().display(), self.programs.display());
        let script = format!(
            "cd {folder}\nexport PATH={programs}:$PATH\n\
             export CONSUL_HTTP_TOKEN_FILE=$PWD/cluster/management.token\n{commands}"
        );
        let shell = ["tests/kubernetes/cluster", "exec", "bash", "-euo", "pipefail", "-c", &script];
        self.cluster.run("bash", &shell, "")
    }
}

impl Drop for Primary<'_> {
    fn drop(&mut self) {
        let stopped = self.run(STOP_COMMANDS);
        if !thread::panicking() {
            stopped.unwrap_or_else(|error| panic!("{error}"));
            return;
        }
        for name in LOG_FILES {
            let log = fs::read_to_string(self.folder.path().join(name)).unwrap_or_default();
            println!("--- {name} of the primary datacenter\n{log}");
        }
    }
}
