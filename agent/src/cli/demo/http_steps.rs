//! The steps of the demo that use HTTP features: a canary and an L7 intention.

use anyhow::{Context, ensure};
use http::{StatusCode, Uri};
use serde_json::json;

use super::{
    app::{fetch, wait_for_responses},
    print::{command, line, print_verified_step, step},
    stage::{CANARY, DemoMesh, STABLE_VERSION},
};

/// The application that calls both versions of the canary's service.
const CALLER: &str = "hashicorpjapan-app";
const CANARY_PERCENT: usize = 20;
/// Splits are random. With this many requests, a correct split fails the check in fewer than one of
/// a billion runs.
const SAMPLE_REQUESTS: usize = 100;
/// Each instance receives an intention separately, so one denial does not show that all have it.
const CONSECUTIVE_DENIALS: usize = 30;

/// Starts a second version of a service, and checks that a splitter sends it some of the requests.
pub(super) async fn demonstrate_canary(stage: &mut DemoMesh) -> anyhow::Result<()> {
    let (name, canary) = (CANARY.name, CANARY.version);
    let stable_percent = 100 - CANARY_PERCENT;
    step(6, &format!("A canary receives {CANARY_PERCENT}% of the requests to {name}"));
    let client = stage.client()?;
    let defaults = json!({"Kind": "service-defaults", "Name": name, "Protocol": "http"});
    client.put_json("/v1/config", &[], &defaults).await?;
    line("service-defaults    the protocol is http");
    let subset = |version: &str| json!({"Filter": format!("Service.Meta.version == {version}")});
    let resolver = json!({
        "Kind": "service-resolver",
        "Name": name,
        "DefaultSubset": STABLE_VERSION,
        "Subsets": {STABLE_VERSION: subset(STABLE_VERSION), canary: subset(canary)},
    });
    client.put_json("/v1/config", &[], &resolver).await?;
    line(&format!("service-resolver    the subsets are {STABLE_VERSION} and {canary}"));
    stage.start_workload(&CANARY).await.context("starting the canary")?;
    stage.wait_until_healthy().await?;
    let splitter = json!({"Kind": "service-splitter", "Name": name, "Splits": [
        {"Weight": stable_percent, "ServiceSubset": STABLE_VERSION},
        {"Weight": CANARY_PERCENT, "ServiceSubset": canary},
    ]});
    client.put_json("/v1/config", &[], &splitter).await?;
    line(&format!(
        "service-splitter    {stable_percent}% to {STABLE_VERSION}, {CANARY_PERCENT}% to {canary}"
    ));

    let url = upstream_url(stage, "/version")?;
    let waited = wait_for_responses(&url, 1, |_, body| body.trim_end() == canary).await;
    waited.context("no request reached the canary")?;
    command(&format!("for i in $(seq {SAMPLE_REQUESTS}); do curl -s {url}; done | sort | uniq -c"));
    let canary_count = count_canary_responses(&url).await?;
    let stable_count = SAMPLE_REQUESTS - canary_count;
    line(&format!("{stable_count:>7} {STABLE_VERSION}"));
    line(&format!("{canary_count:>7} {canary}"));
    ensure!(
        (1..stable_count).contains(&canary_count),
        "the canary received {canary_count} of {SAMPLE_REQUESTS} requests, not about \
         {CANARY_PERCENT}%"
    );
    print_verified_step("both versions responded, and no request failed");
    Ok(())
}

async fn count_canary_responses(url: &Uri) -> anyhow::Result<usize> {
    let mut count = 0;
    for _ in 0..SAMPLE_REQUESTS {
        let (status, body) = fetch(url).await?;
        let version = body.trim_end();
        ensure!(
            status.is_success() && [STABLE_VERSION, CANARY.version].contains(&version),
            "{url} returned {status}: {version}"
        );
        count += usize::from(version == CANARY.version);
    }
    Ok(count)
}

/// Denies one path with an L7 intention, and checks that the other paths keep working.
pub(super) async fn demonstrate_l7_intention(stage: &DemoMesh) -> anyhow::Result<()> {
    step(7, "An L7 intention denies one path");
    let admin = upstream_url(stage, "/admin")?;
    show_request(&admin, StatusCode::OK).await?;
    let intentions = json!({"Kind": "service-intentions", "Name": CANARY.name, "Sources": [{
        "Name": CALLER,
        "Permissions": [
            {"Action": "deny", "HTTP": {"PathPrefix": "/admin"}},
            {"Action": "allow", "HTTP": {"PathPrefix": "/"}},
        ],
    }]});
    stage.client()?.put_json("/v1/config", &[], &intentions).await?;
    line(&format!("service-intentions  {CALLER} => {}: deny /admin, allow /", CANARY.name));
    let is_denied = |status: StatusCode, _: &str| status == StatusCode::FORBIDDEN;
    let waited = wait_for_responses(&admin, CONSECUTIVE_DENIALS, is_denied).await;
    waited.context("/admin is still allowed")?;
    show_request(&admin, StatusCode::FORBIDDEN).await?;
    show_request(&upstream_url(stage, "/")?, StatusCode::OK).await?;
    print_verified_step("the sidecar denies /admin, and the other paths work");
    Ok(())
}

/// Returns the URL at which [`CALLER`] reaches `path` of the canary's service.
fn upstream_url(stage: &DemoMesh, path: &str) -> anyhow::Result<Uri> {
    let caller = stage.workload(CALLER)?;
    let mut upstreams = caller.service.upstreams.iter().zip(&caller.local_ports);
    let (_, address) = upstreams
        .find(|(name, _)| **name == CANARY.name)
        .with_context(|| format!("{CALLER} has no upstream for {}", CANARY.name))?;
    Ok(format!("http://{address}{path}").parse()?)
}

/// Sends a request, prints the response and checks its status.
pub(super) async fn show_request(url: &Uri, expected: StatusCode) -> anyhow::Result<()> {
    command(&format!("curl {url}"));
    let (status, body) = fetch(url).await?;
    line(&format!("{status}: {}", body.trim_end()));
    ensure!(status == expected, "{url} returned {status}, not {expected}");
    Ok(())
}
