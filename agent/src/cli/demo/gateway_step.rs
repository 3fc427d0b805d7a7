//! The step of the demo that lets requests from outside into the mesh.

use anyhow::Context;
use http::{StatusCode, Uri};
use serde_json::json;

use super::{
    app::wait_for_responses,
    http_steps::show_request,
    print::{line, print_verified_step, step},
    stage::DemoMesh,
};

const GATEWAY: &str = "api-gateway";
const BACKEND: &str = "hashicorpjapan-app";

/// Starts an API gateway with one route. Checks that the route returns `expected`, and that the
/// backend's other paths stay unreachable.
pub(super) async fn demonstrate_gateway(stage: &DemoMesh, expected: &str) -> anyhow::Result<()> {
    step(8, "A gateway lets requests from outside into the mesh");
    let address = stage.start_api_gateway(GATEWAY).await.context("starting the gateway")?;
    line(&format!("api-gateway         listens on {address}"));
    let route = json!({
        "Kind": "http-route",
        "Name": "home",
        "Parents": [{"Kind": "api-gateway", "Name": GATEWAY}],
        "Rules": [{
            "Matches": [{"Path": {"Match": "exact", "Value": "/"}}],
            "Services": [{"Name": BACKEND}],
        }],
    });
    stage.client()?.put_json("/v1/config", &[], &route).await?;
    line(&format!("http-route          / => {BACKEND}"));
    let home: Uri = format!("http://{address}/").parse()?;
    let waited = wait_for_responses(&home, 1, |_, body| body == expected).await;
    waited.with_context(|| format!("the gateway did not return {expected:?}"))?;
    show_request(&home, StatusCode::OK).await?;
    show_request(&format!("http://{address}/admin").parse()?, StatusCode::NOT_FOUND).await?;
    print_verified_step("the gateway forwards / over mutual TLS, and no other path");
    Ok(())
}
