//! Starts and stops the demo's agent, applications and proxies on free loopback ports.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use anyhow::Context;
use http::Uri;
use lictor_api::{
    client::{self, Client},
    contract::SIDECAR_PROXY_SUFFIX,
};
use lictor_app::Running;
use lictor_config::{Source, source::Ports};
use lictor_http::endpoints::ROUTES;
use lictor_runtime::Tasks;
use lictor_sidecar::{
    Handle, Sidecar,
    config::{Config, Credential, Limits, Servers, Source as SidecarSource, Subject, Upstreams},
};
use serde_json::json;
use tokio::{net::TcpListener, time::timeout};

use super::app::{self, App, wait_for_responses};

/// Timeout of each startup step. Even a slow machine needs only a fraction of it.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// The version of every application except [`CANARY`].
pub(super) const STABLE_VERSION: &str = "v1";

/// The definition of a demo application.
pub(super) struct Service {
    pub(super) name: &'static str,
    pub(super) version: &'static str,
    prefix: &'static str,
    /// Upstream services, in the order in which their responses are appended.
    pub(super) upstreams: &'static [&'static str],
}

impl Service {
    const fn stable(
        name: &'static str,
        prefix: &'static str,
        upstreams: &'static [&'static str],
    ) -> Self {
        Self { name, version: STABLE_VERSION, prefix, upstreams }
    }

    fn instance_id(&self) -> String {
        match self.version {
            STABLE_VERSION => self.name.to_owned(),
            version => format!("{}-{version}", self.name),
        }
    }
}

/// The demo's four applications. hashicorpjapan-app calls hashi-app and corp-app, and corp-app
/// calls japan-app.
pub(super) const SERVICES: [Service; 4] = [
    Service::stable("japan-app", "Japan", &[]),
    Service::stable("corp-app", "Corp ", &["japan-app"]),
    Service::stable("hashi-app", "Hashi", &[]),
    Service::stable("hashicorpjapan-app", "", &["hashi-app", "corp-app"]),
];

/// The second version of hashi-app. Only its response to `/version` differs.
pub(super) const CANARY: Service =
    Service { name: "hashi-app", version: "v2", prefix: "Hashi", upstreams: &[] };

/// A running application with its sidecar.
pub(super) struct Workload {
    pub(super) service: &'static Service,
    pub(super) app: SocketAddr,
    pub(super) public: SocketAddr,
    /// Local listener of each upstream, in the order of `service.upstreams`.
    pub(super) local_ports: Vec<SocketAddr>,
    pub(super) sidecar: Handle,
}

/// The running components of the demo.
#[derive(Default)]
pub(super) struct DemoMesh {
    pub(super) agent: Option<Running>,
    pub(super) http: Option<SocketAddr>,
    pub(super) dns: Option<SocketAddr>,
    pub(super) workloads: Vec<Workload>,
    tasks: Tasks,
}

impl DemoMesh {
    /// Finds the first instance of a service.
    pub(super) fn workload(&self, name: &str) -> anyhow::Result<&Workload> {
        self.workloads
            .iter()
            .find(|workload| workload.service.name == name)
            .with_context(|| format!("{name} is not running"))
    }

    /// Creates an HTTP client for the agent.
    pub(super) fn client(&self) -> anyhow::Result<Client> {
        let address = self.http.context("the agent is not running")?.to_string();
        Ok(Client::new(client::Config { address, ..client::Config::default() })?)
    }

    /// Starts the agent and waits until it is the leader and its CA is ready.
    pub(super) async fn start_agent(&mut self) -> anyhow::Result<()> {
        let (http, dns) = (free_port(8500).await?, free_port(8600).await?);
        let server = free_port(8300).await?;
        let gossip = free_port_excluding(8301, &[server]).await?;
        let ports = Ports {
            http: Some(http.port().into()),
            dns: Some(dns.port().into()),
            grpc: Some(-1),
            grpc_tls: Some(-1),
            server: Some(server.port().into()),
            serf_lan: Some(gossip.port().into()),
            serf_wan: Some(-1),
            ..Ports::default()
        };
        let source = Source { ports, log_level: Some("error".to_owned()), ..Source::default() };
        let config = lictor_config::build(source, true, Vec::new())?;
        self.agent = Some(Running::start(config, ROUTES).await?);
        (self.http, self.dns) = (Some(http), Some(dns));
        let client = self.client()?;
        let ready = async {
            while !client
                .get("/v1/agent/ready", &[])
                .await
                .is_ok_and(|response| response.status.is_success())
            {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(START_TIMEOUT, ready).await.context("the agent did not become ready")
    }

    /// Starts one application, registers it with its sidecar, and starts the sidecar.
    pub(super) async fn start_workload(&mut self, service: &'static Service) -> anyhow::Result<()> {
        let preferred = if service.upstreams.len() > 1 { 8080 } else { 18080 };
        let app = free_port(preferred).await?;
        let public = free_port(21000).await?;
        let mut local_ports = Vec::new();
        for _ in service.upstreams {
            local_ports.push(free_port_excluding(5000, &local_ports).await?);
        }
        let urls = local_ports.iter().map(|local| format!("http://{local}/").parse());
        let urls = urls.collect::<Result<Vec<Uri>, _>>()?;
        let listener =
            TcpListener::bind(app).await.with_context(|| format!("listening on {app}"))?;
        let pages = vec![("/version", service.version), ("/admin", "admin page")];
        let application = App { prefix: service.prefix.to_owned(), upstreams: urls, pages };
        self.tasks.spawn("demo.app", app::serve(application, listener, self.tasks.clone()));
        let upstreams: Vec<_> = service
            .upstreams
            .iter()
            .zip(&local_ports)
            .map(|(name, local)| json!({"DestinationName": name, "LocalBindPort": local.port()}))
            .collect();
        let definition = json!({
            "ID": service.instance_id(),
            "Name": service.name,
            "Meta": {"version": service.version},
            "Address": app.ip().to_string(),
            "Port": app.port(),
            "Check": {"HTTP": format!("http://{app}/healthz"), "Interval": "1s"},
            "Connect": {"SidecarService": {
                "Port": public.port(),
                "Proxy": {"Upstreams": upstreams},
                "Check": {"Name": "Connect Sidecar Listening", "TCP": public.to_string(), "Interval": "1s"},
            }},
        });
        let client = self.client()?;
        client.put_json("/v1/agent/service/register", &[], &definition).await?;
        let sidecar =
            self.start_proxy(format!("{}{SIDECAR_PROXY_SUFFIX}", service.instance_id()))?;
        timeout(START_TIMEOUT, sidecar.ready())
            .await
            .with_context(|| format!("the sidecar of {} did not become ready", service.name))?;
        self.workloads.push(Workload { service, app, public, local_ports, sidecar });
        Ok(())
    }

    /// Registers and starts an API gateway with one HTTP listener. Returns the listener's address.
    pub(super) async fn start_api_gateway(&self, name: &str) -> anyhow::Result<SocketAddr> {
        let address = free_port(8888).await?;
        let (ip, port) = (address.ip().to_string(), address.port());
        let entry = json!({
            "Kind": "api-gateway",
            "Name": name,
            "Listeners": [{"Name": "http", "Port": port, "Protocol": "http"}],
        });
        let definition = json!({
            "Kind": "api-gateway",
            "Name": name,
            "Address": ip,
            "Port": port,
            "Proxy": {"Config": {
                "envoy_gateway_no_default_bind": true,
                "envoy_gateway_bind_addresses": {"loopback": {"Address": ip, "Port": port}},
            }},
            "Check": {"Name": "Gateway Listening", "TCP": address.to_string(), "Interval": "1s"},
        });
        let client = self.client()?;
        client.put_json("/v1/config", &[], &entry).await?;
        client.put_json("/v1/agent/service/register", &[], &definition).await?;
        let proxy = self.start_proxy(name.to_owned())?;
        timeout(START_TIMEOUT, proxy.ready()).await.context("the gateway did not become ready")?;
        Ok(address)
    }

    fn start_proxy(&self, proxy_id: String) -> anyhow::Result<Handle> {
        let uri = format!("http://{}", self.http.context("the agent is not running")?).parse()?;
        let (sidecar, handle) = Sidecar::new(Config {
            source: SidecarSource::Servers(Servers {
                state_file: None,
                registers_later: false,
                key_directories: Box::default(),
                addresses: vec![uri],
                tls: None,
                credential: Credential::Anonymous,
                subject: Subject::ProxyId(proxy_id.clone()),
            }),
            upstreams: Upstreams::Fixed(Vec::new()),
            public_listener: None,
            gateway_health_listener: None,
            hides_caller_address: false,
            local_app: None,
            admin: None,
            metrics: None,
            limits: Limits { drain: Duration::from_secs(1), ..Limits::default() },
        });
        let shutdown = self.tasks.shutdown().clone();
        self.tasks.spawn_transient("demo.sidecar", async move {
            if let Err(error) = sidecar.run(shutdown).await {
                tracing::error!(proxy_id, %error, "proxy failed");
            }
        });
        Ok(handle)
    }

    /// Waits until every application and every sidecar passes its checks in the catalog, and every
    /// upstream responds. A sidecar learns the health of its upstreams a moment after the catalog.
    pub(super) async fn wait_until_healthy(&self) -> anyhow::Result<()> {
        let client = self.client()?;
        let is_healthy = async |path: &str, instances: usize| {
            let rows = client.get_json::<Vec<serde_json::Value>>(path, &[("passing", "")]).await;
            rows.is_ok_and(|rows| rows.len() >= instances)
        };
        let healthy = async {
            for name in SERVICES.iter().map(|service| service.name) {
                let instances = self.workloads.iter().filter(|it| it.service.name == name).count();
                for path in
                    [format!("/v1/health/service/{name}"), format!("/v1/health/connect/{name}")]
                {
                    while !is_healthy(&path, instances).await {
                        tokio::time::sleep(Duration::from_millis(20)).await;
                    }
                }
            }
        };
        timeout(START_TIMEOUT, healthy).await.context("not every service passed its checks")?;
        for upstream in self.workloads.iter().flat_map(|workload| &workload.local_ports) {
            let url = format!("http://{upstream}/healthz").parse()?;
            let waited = wait_for_responses(&url, 1, |status, _| status.is_success()).await;
            waited.with_context(|| format!("the upstream at {upstream} does not respond"))?;
        }
        Ok(())
    }

    /// Stops the applications and sidecars, then the agent.
    pub(super) async fn end(self) {
        self.tasks.stop(Duration::from_secs(5)).await;
        if let Some(agent) = self.agent {
            agent.shutdown().await;
        }
    }
}

/// Returns the first free loopback port at or above `preferred`.
async fn free_port(preferred: u16) -> anyhow::Result<SocketAddr> {
    free_port_excluding(preferred, &[]).await
}

async fn free_port_excluding(preferred: u16, taken: &[SocketAddr]) -> anyhow::Result<SocketAddr> {
    for port in preferred..preferred.saturating_add(200) {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let udp = tokio::net::UdpSocket::bind(address).await;
        if !taken.contains(&address) && udp.is_ok() && TcpListener::bind(address).await.is_ok() {
            return Ok(address);
        }
    }
    anyhow::bail!("no free port between {preferred} and {}", preferred.saturating_add(200))
}
