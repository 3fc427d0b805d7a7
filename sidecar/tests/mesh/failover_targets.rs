//! Only a failure or the connect timeout leads to a failover target.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use lictor_api::mesh::{FAILED_OVER, v1};
use lictor_sidecar::Config;
use tokio::{net::TcpListener, time::timeout};

use crate::support::{
    HOUR, HttpApplication, Running, Server, TcpRelay, client_config, destination, eventually,
    listen, request, start, unused_address, wait_until_ready,
};

const PRIMARY: &str = "HTTP/1.1 204 No Content\r\nx-from: primary\r\nconnection: close\r\n\r\n";
const STANDBY: &str = "HTTP/1.1 204 No Content\r\nx-from: standby\r\nconnection: close\r\n\r\n";

struct Caller {
    bind: SocketAddr,
    admin: SocketAddr,
    /// The primary's port. It is silent until [`Self::wake_primary`].
    primary_port: Option<TcpListener>,
    sidecars: [Running; 3],
    _applications: [HttpApplication; 2],
    _server: Server,
}

impl Caller {
    async fn start(is_http: bool, connect_timeout_ms: u32) -> Self {
        let (server, bind, admin) = (Server::start(HOUR), unused_address(), unused_address());
        let applications =
            [HttpApplication::start(PRIMARY).await, HttpApplication::start(STANDBY).await];
        let primary = destination(&server, "primary", applications[0].address).await;
        let standby = destination(&server, "standby", applications[1].address).await;
        let port = listen(Ipv4Addr::LOCALHOST.into());
        let endpoint = server.mesh.endpoint("primary", port.local_addr().unwrap());
        let backup = server.mesh.endpoint("standby", standby.handle.public_address().unwrap());
        server.mesh.set_upstream("web", "primary", bind, &[endpoint]);
        server.mesh.update_sidecar_config("web", |config| {
            let target =
                |name: &str| Some(v1::ServiceSubset { service: name.into(), ..<_>::default() });
            let upstream = &mut config.upstreams[0];
            (upstream.active_target, upstream.backup_target) =
                (target("primary"), target("standby"));
            upstream.backup_endpoints = vec![backup];
            upstream.connect_timeout_ms = connect_timeout_ms;
            let protocol = v1::Protocol::Http.into();
            let splits = vec![v1::Split { weight: 1, protocol, ..<_>::default() }];
            let routes = vec![v1::Route { splits, ..<_>::default() }];
            config
                .routings
                .extend(is_http.then(|| v1::Routing { upstream: upstream.id.clone(), routes }));
        });
        let mut config =
            Config { admin: Some(admin), ..client_config(&server, "web", "primary", bind) };
        config.limits.handshake_timeout = HOUR;
        let web = start(config);
        wait_until_ready(&web).await;
        let (primary_port, sidecars) = (Some(port), [primary, standby, web]);
        Self { bind, admin, primary_port, sidecars, _applications: applications, _server: server }
    }

    fn wake_primary(&mut self) {
        let sidecar = self.sidecars[0].handle.public_address().unwrap();
        TcpRelay::with_listener(self.primary_port.take().unwrap(), sidecar);
    }

    async fn reports_failover(&self) -> bool {
        request(self.admin, "GET /failures").await.unwrap().contains(FAILED_OVER)
    }
}

async fn reaches(bind: SocketAddr, service: &str) -> bool {
    request(bind, "GET /").await.unwrap().contains(&format!("x-from: {service}"))
}

#[tokio::test]
async fn slow_target_keeps_its_calls() {
    for is_http in [false, true] {
        let mut caller = Caller::start(is_http, 60_000).await;
        let mut call = Box::pin(reaches(caller.bind, "primary"));
        assert!(timeout(Duration::from_secs(1), &mut call).await.is_err(), "it did not wait");
        caller.wake_primary();
        assert!(call.await && !caller.reports_failover().await);
    }
}

#[tokio::test]
async fn first_call_to_a_silent_target_fails_over_at_the_connect_timeout() {
    for is_http in [false, true] {
        let caller = Caller::start(is_http, 2000).await;
        assert!(reaches(caller.bind, "standby").await && caller.reports_failover().await);
    }
}

#[tokio::test]
async fn calls_with_a_short_deadline_bypass_a_silent_target_until_it_responds() {
    for is_http in [false, true] {
        let mut caller = Caller::start(is_http, 1000).await;
        eventually("a call reaches the standby without waiting", || async {
            timeout(Duration::from_millis(250), reaches(caller.bind, "standby")).await == Ok(true)
        })
        .await;
        caller.wake_primary();
        eventually("calls return to the primary", || reaches(caller.bind, "primary")).await;
    }
}
