//! Breaks the listeners of gateways with a taken port or an expired certificate.

use std::{
    net::Ipv4Addr,
    time::{Duration, SystemTime},
};

use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::{
    application::Application,
    deployment::Deployment,
    model::Model,
    topology::{Caller, Dc, Node, Service},
};
use crate::{federation::wait_for, host::write_entry};

/// Also the name of its certificate.
pub(super) const TLS_LISTENER: &str = "secure";
const TLS_PORT: u16 = 9443;
/// A gateway refuses a certificate that has already expired.
const SHORT_LIFETIME: Duration = Duration::from_secs(10);

pub(super) fn tls_listener() -> Value {
    let tls = json!({"Certificates": [{"Kind": "inline-certificate", "Name": TLS_LISTENER}]});
    json!({"Name": TLS_LISTENER, "Port": TLS_PORT, "Protocol": "tcp", "TLS": tls})
}

/// Returns the certificate as PEM.
pub(super) fn write_certificate(mesh: &Deployment, model: &Model) -> String {
    let mut parameters = CertificateParams::new(["mesh.test".to_owned()]).unwrap();
    if model.is_certificate_expired {
        parameters.not_after = (SystemTime::now() + SHORT_LIFETIME).into();
    }
    let key = KeyPair::generate().unwrap();
    let pem = parameters.self_signed(&key).unwrap().pem();
    let entry = json!({
        "Kind": "inline-certificate", "Name": TLS_LISTENER,
        "Certificate": pem, "PrivateKey": key.serialize_pem(),
    });
    write_entry(mesh.server(model, Dc::Dc1), &entry);
    pem
}

/// Returns once a real client sees the effect.
pub(super) fn replace_certificate(mesh: &Deployment, model: &Model) {
    let pem = write_certificate(mesh, model);
    let check = format!(
        "openssl s_client -connect 127.0.0.1:{TLS_PORT} </dev/null >served; cat served; \
         openssl x509 -in served -checkend 0"
    );
    wait_for("the gateway's certificate", || {
        let output = mesh.machine(Node::Callers(Caller::ApiGateway.dc())).sh(&check);
        let is_served = String::from_utf8_lossy(&output.stdout).contains(pem.trim());
        (is_served && output.status.success() != model.is_certificate_expired)
            .then_some(())
            .ok_or_else(|| format!("{output:?}"))
    });
}

/// Removes the ingress gateway's listener, binds its port, and adds the listener again.
pub(super) fn take_port(mesh: &mut Deployment, model: &Model, service: Service) -> Application {
    let (mut closed, gateway) = (model.clone(), Caller::IngressGateway);
    closed.config.closed_listener = Some(service);
    mesh.write_entries(&closed);
    let machine = mesh.machine(Node::Callers(gateway.dc()));
    let address = (Ipv4Addr::UNSPECIFIED, gateway.upstream_port(service, gateway.dc()));
    let listener = wait_for("a free port", || {
        machine.local().run(TcpListener::bind(address)).map_err(|error| error.to_string())
    });
    let holder = Application::close_all(machine, listener);
    mesh.write_entries(model);
    holder
}
