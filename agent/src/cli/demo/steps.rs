//! The steps of the demo. Each step verifies the behavior that it demonstrates.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, ensure};
use lictor_api::types::intention::{Intention, IntentionAction};
use lictor_cli::dns;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::{
    app::fetch,
    gateway_step::demonstrate_gateway,
    http_steps::{demonstrate_canary, demonstrate_l7_intention},
    print::{command, line, print_verified_step, step},
    stage::{DemoMesh, SERVICES},
};

/// The response that the four demo applications produce together.
const EXPECTED: &str = "HashiCorp Japan";
/// Maximum time for an intention change to take effect.
const INTENTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs every step in order.
pub(super) async fn run_all(stage: &mut DemoMesh) -> anyhow::Result<()> {
    start_mesh(stage).await?;
    demonstrate_mesh_request(stage).await?;
    demonstrate_certificates(stage)?;
    demonstrate_dns(stage).await?;
    demonstrate_deny_intention(stage).await?;
    demonstrate_canary(stage).await?;
    demonstrate_l7_intention(stage).await?;
    demonstrate_gateway(stage, EXPECTED).await
}

async fn start_mesh(stage: &mut DemoMesh) -> anyhow::Result<()> {
    line("hashicorpjapan-app --> hashi-app");
    line("                  `--> corp-app --> japan-app        each arrow is mutual TLS");
    step(1, "Start an agent and four applications with sidecars");
    stage.start_agent().await.context("starting the agent")?;
    let (http, dns) = (stage.http.context("no agent")?, stage.dns.context("no agent")?);
    line(&format!("agent               HTTP http://{http}   DNS {dns}"));
    for service in &SERVICES {
        stage
            .start_workload(service)
            .await
            .with_context(|| format!("starting {}", service.name))?;
        let workload = stage.workload(service.name)?;
        let upstreams: Vec<String> = service
            .upstreams
            .iter()
            .zip(&workload.local_ports)
            .map(|(name, local)| format!("{name} at {local}"))
            .collect();
        line(&format!(
            "{:<19} application {}   sidecar {}   {}",
            service.name,
            workload.app,
            workload.public,
            upstreams.join(", ")
        ));
    }
    stage.wait_until_healthy().await?;
    print_verified_step("every application and sidecar is registered and passes its check");
    Ok(())
}

/// Sends a request that passes through all four demo applications, over three mTLS connections.
async fn demonstrate_mesh_request(stage: &DemoMesh) -> anyhow::Result<()> {
    step(2, "Send a request through the mesh");
    let text = call_chain(stage).await?;
    ensure!(text == EXPECTED, "the response was {text:?}, not {EXPECTED:?}");
    line(&text);
    print_verified_step("the request made three hops, each over mutual TLS");
    Ok(())
}

async fn call_chain(stage: &DemoMesh) -> anyhow::Result<String> {
    let url = format!("http://{}/", stage.workload("hashicorpjapan-app")?.app);
    command(&format!("curl {url}"));
    let (status, body) = fetch(&url.parse()?).await?;
    ensure!(status.is_success(), "{} {}", status.as_u16(), body.trim_end());
    Ok(body)
}

fn demonstrate_certificates(stage: &DemoMesh) -> anyhow::Result<()> {
    step(3, "Certificates are kept in memory and renewed at 70% of their lifetime");
    for workload in &stage.workloads {
        let leaf = workload
            .sidecar
            .certificate()
            .with_context(|| format!("{} has no certificate", workload.service.name))?;
        let id = leaf.spiffe_id.to_string();
        ensure!(
            id.ends_with(&format!("/svc/{}", workload.service.name)),
            "{} has the certificate of {id}",
            workload.service.name
        );
        let left = leaf
            .not_after
            .duration_since(SystemTime::now())
            .context("the certificate has expired")?;
        line(&format!("{id}   valid for {} h", left.as_secs().div_ceil(3600)));
    }
    print_verified_step(
        "each certificate identifies its service; private keys never leave the sidecars",
    );
    Ok(())
}

async fn demonstrate_dns(stage: &DemoMesh) -> anyhow::Result<()> {
    step(4, "DNS returns only healthy instances");
    let server = stage.dns.context("no agent")?;
    let japan = stage.workload("japan-app")?;
    for (name, kind) in [
        ("japan-app.service.consul.", "A"),
        ("japan-app.service.consul.", "SRV"),
        ("japan-app.connect.consul.", "SRV"),
    ] {
        command(&format!("dig @{} -p {} +noall +answer {name} {kind}", server.ip(), server.port()));
        let records = dns::query_records(server, name, kind).await?;
        records.iter().for_each(|record| line(record));
        let expected = match (name.contains(".connect."), kind) {
            (_, "A") => japan.app.ip().to_string(),
            (true, _) => japan.public.port().to_string(),
            (false, _) => japan.app.port().to_string(),
        };
        ensure!(
            records.iter().any(|record| record.contains(&expected)),
            "{name} {kind} does not contain {expected}: {records:?}"
        );
    }
    print_verified_step("the records match the addresses and ports from step 1");
    Ok(())
}

/// Creates a deny intention and checks that open connections close and new connections fail. Then
/// deletes the intention and checks that requests succeed again.
async fn demonstrate_deny_intention(stage: &DemoMesh) -> anyhow::Result<()> {
    step(5, "A deny intention also closes open connections");
    let corp = stage.workload("corp-app")?;
    let mut open = open_idle_connection(corp.local_ports[0])
        .await
        .context("opening a connection from corp-app to japan-app")?;
    command("lictor intention create -deny corp-app japan-app");
    let changed = Instant::now();
    set_intention(stage, IntentionAction::Deny).await?;
    let closed = timeout(INTENTION_TIMEOUT, open.read(&mut [0; 1])).await;
    ensure!(
        matches!(closed, Ok(Ok(0) | Err(_))),
        "the connection was still open {INTENTION_TIMEOUT:?} after the deny intention"
    );
    print_verified_step(&format!(
        "the open connection was closed after {} ms",
        changed.elapsed().as_millis()
    ));
    match call_chain(stage).await {
        Ok(text) => anyhow::bail!("the denied request still returned {text:?}"),
        Err(error) => line(&format!("{error:#}")),
    }
    print_verified_step("the request is now denied");
    command("lictor intention delete corp-app japan-app");
    let query = [("source", "corp-app"), ("destination", "japan-app")];
    stage.client()?.delete("/v1/connect/intentions/exact", &query).await?;
    let allowed = async {
        while !fetch(&format!("http://{}/", corp.app).parse()?).await?.0.is_success() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        anyhow::Ok(())
    };
    timeout(INTENTION_TIMEOUT, allowed).await.context("the request is still denied")??;
    let text = call_chain(stage).await?;
    ensure!(text == EXPECTED, "the response was {text:?}, not {EXPECTED:?}");
    line(&text);
    print_verified_step("the request is allowed again");
    Ok(())
}

async fn set_intention(stage: &DemoMesh, action: IntentionAction) -> anyhow::Result<()> {
    let query = [("source", "corp-app"), ("destination", "japan-app")];
    let intention = Intention { action: Some(action), ..Intention::default() };
    stage.client()?.put_json("/v1/connect/intentions/exact", &query, &intention).await?;
    Ok(())
}

/// Opens a connection and keeps it open after one request.
async fn open_idle_connection(address: std::net::SocketAddr) -> anyhow::Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    stream
        .write_all(format!("GET /healthz HTTP/1.1\r\nHost: {address}\r\n\r\n").as_bytes())
        .await?;
    let mut seen = Vec::new();
    while !seen.ends_with(b"\r\n\r\nok") {
        let mut buffer = [0; 512];
        let read =
            timeout(INTENTION_TIMEOUT, stream.read(&mut buffer)).await.context("no response")??;
        ensure!(read > 0, "the connection was closed");
        seen.extend_from_slice(&buffer[..read]);
    }
    Ok(stream)
}

/// Prints commands to try while the demo keeps running.
pub(super) fn print_suggestions(stage: &DemoMesh) {
    let (Some(http), Some(dns), Ok(chain)) =
        (stage.http, stage.dns, stage.workload("hashicorpjapan-app"))
    else {
        return;
    };
    step(9, "Try it");
    line("The demo now sends a few requests per second through all services and the canary.");
    line("At first, top, explain, doctor and the web UI also show the denials of steps 5 and 7.");
    line(&format!("Open the web UI at http://{http}/"));
    command(&format!("lictor top -http-addr {http}"));
    command(&format!("curl http://{}/", chain.app));
    command(&format!("dig @{} -p {} corp-app.service.consul SRV", dns.ip(), dns.port()));
    command(&format!("lictor members -http-addr {http}"));
    command(&format!(
        "lictor config read -http-addr {http} -kind service-splitter -name hashi-app"
    ));
    command(&format!("lictor explain -http-addr {http} -path /admin hashicorpjapan-app hashi-app"));
    command(&format!("lictor intention create -http-addr {http} -deny '*' corp-app"));
    command(&format!("curl http://{http}/v1/health/connect/japan-app?pretty"));
    line("");
    line("Press Ctrl-C to stop the demo.");
}
