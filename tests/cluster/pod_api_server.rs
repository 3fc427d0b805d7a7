//! A mock Kubernetes API server, which confirms the token of one pod. It also saves the published
//! roots, as the kubelet does.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::{Arc, LazyLock},
};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use harness::Family;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use rcgen::{CertifiedKey, KeyPair};
use rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

pub(crate) const NAMESPACE: &str = "prod";
/// Also the pod's UID and ServiceAccount.
pub(crate) const POD_NAME: &str = "cart";
/// In the mesh model, the primary's caller machine, which no fault cuts off.
pub(crate) const MODEL_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 14);
const AUDIENCE: &str = "lictor";

static CERTIFICATE: LazyLock<CertifiedKey<KeyPair>> = LazyLock::new(|| {
    let addresses =
        [MODEL_ADDRESS.into(), Family::Ipv6.address(MODEL_ADDRESS), Ipv4Addr::LOCALHOST.into()];
    rcgen::generate_simple_self_signed(addresses.map(|it| it.to_string())).unwrap()
});

/// Returns an unsigned token with the claims that a server checks before its review.
pub(crate) fn token() -> String {
    let claims = json!({"iss": "mock", "aud": AUDIENCE, "exp": u32::MAX});
    format!("e30.{}.c2ln", BASE64_URL_SAFE_NO_PAD.encode(claims.to_string()))
}

pub(crate) fn server_settings(address: SocketAddr) -> Value {
    json!({"kubernetes": {
        "host": format!("https://{address}"), "ca_cert": CERTIFICATE.cert.pem(),
        "service_account_jwt": token(),
        "namespace": "lictor", "operator_service_account": "lictor/operator",
    }})
}

pub(crate) async fn serve(listener: TcpListener, roots: PathBuf) {
    let key = PrivatePkcs8KeyDer::from(CERTIFICATE.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(lictor_api::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![CERTIFICATE.cert.der().clone()], key.into());
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
    while let Ok((stream, _)) = listener.accept().await {
        let (handshake, roots) = (acceptor.accept(stream), roots.clone());
        tokio::spawn(async move {
            let stream = TokioIo::new(handshake.await?);
            let service = service_fn(|request| respond(request, &roots));
            anyhow::Ok(http1::Builder::new().serve_connection(stream, service).await?)
        });
    }
}

async fn respond(
    request: Request<Incoming>,
    roots: &Path,
) -> anyhow::Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    if head.method == Method::GET {
        // No operator has written a checkpoint, and the servers can do without a watch.
        let is_list = head.uri.path().ends_with("/configmaps");
        let (code, reason) = if is_list { (403, "Forbidden") } else { (404, "NotFound") };
        let status = json!({"kind": "Status", "status": "Failure", "code": code, "reason": reason});
        return Ok(Response::builder().status(code).body(status.to_string().into())?);
    }
    let mut object: Value = serde_json::from_slice(&body.collect().await?.to_bytes())?;
    if let Some(pem) = object["data"]["roots.pem"].as_str() {
        // The sidecar must never read half a file.
        fs::write(roots.with_extension("new"), pem)?;
        fs::rename(roots.with_extension("new"), roots)?;
    } else if object["kind"] == "TokenReview" {
        let user = json!({
            "username": format!("system:serviceaccount:{NAMESPACE}:{POD_NAME}"),
            "extra": {
                "authentication.kubernetes.io/pod-name": [POD_NAME],
                "authentication.kubernetes.io/pod-uid": [POD_NAME],
            },
        });
        object["status"] = json!({"authenticated": true, "audiences": [AUDIENCE], "user": user});
    }
    Ok(Response::new(object.to_string().into()))
}
