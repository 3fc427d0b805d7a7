//! Tokens, proxies and native clients that hold mesh certificates.

use std::{fs, net::TcpStream, path::PathBuf, process::Command, sync::Arc};

use harness::{Process, binary::binary, fetch, ports, tools, within};
use rustls::{
    ClientConfig,
    client::danger::{ServerCertVerified, ServerCertVerifier},
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _},
};
use serde_json::{Value, json};

use super::member::{LIMIT, Member};
use crate::rig::{application::Application, http1::Connection, jwt::TokenIssuer, tls};

pub(super) struct ServiceToken {
    pub(super) service: &'static str,
    pub(super) accessor: String,
    pub(super) secret: String,
}

/// A registered service with a sidecar. Its upstream is `db` in `dc1`.
pub(super) struct Proxy {
    pub(super) port: u16,
    upstream: u16,
    token_file: PathBuf,
    pub(super) process: Process,
    pub(super) application: Application,
}

/// A client with a copy of a certificate and its key.
pub(super) struct Native {
    pub(super) leaf: Value,
    config: Arc<ClientConfig>,
}

impl ServiceToken {
    pub(super) fn create(member: &Member, service: &'static str, is_local: bool) -> Self {
        let token = member.must(
            "PUT /v1/acl/token",
            &json!({"Local": is_local, "ServiceIdentities": [{"ServiceName": service}]}),
        );
        Self::from_json(service, &token)
    }

    pub(super) fn log_in(member: &Member, service: &'static str) -> Self {
        let issuer = TokenIssuer::generate();
        let config = json!({"JWTValidationPubKeys": [issuer.public_key_pem()], "JWTSupportedAlgs": ["ES256"]});
        member.must(
            "PUT /v1/acl/auth-method",
            &json!({"Name": service, "Type": "jwt", "Config": config}),
        );
        member.must(
            "PUT /v1/acl/binding-rule",
            &json!({"AuthMethod": service, "BindType": "service", "BindName": service}),
        );
        let login = json!({"AuthMethod": service, "BearerToken": issuer.sign(&json!({"iat": 1, "exp": u32::MAX}))});
        Self::from_json(
            service,
            &member.send_as("", "POST /v1/acl/login", &login).success().unwrap().json().unwrap(),
        )
    }

    fn from_json(service: &'static str, token: &Value) -> Self {
        let [accessor, secret] =
            ["AccessorID", "SecretID"].map(|it| token[it].as_str().unwrap().to_owned());
        Self { service, accessor, secret }
    }

    #[track_caller]
    pub(super) fn run(&self, member: &Member, command: &str) -> String {
        member.must_run(&format!("{command} -accessor-id {}", self.accessor))
    }
}

impl Proxy {
    pub(super) fn start(member: &Member, token: &ServiceToken, is_envoy: bool) -> Self {
        Self::start_with(member, token, is_envoy.then(tools::envoy))
    }

    pub(super) fn start_with(
        member: &Member,
        token: &ServiceToken,
        envoy: Option<PathBuf>,
    ) -> Self {
        let (name, application) = (token.service, Application::start(token.service));
        let [port, upstream, admin] = [(); 3].map(|()| ports::free());
        let sidecar = json!({
            "Port": port, "Check": {"TCP": format!("127.0.0.1:{port}"), "Interval": "1s"},
            "Proxy": {"Upstreams": [{"DestinationName": "db", "Datacenter": "dc1", "LocalBindPort": upstream}]},
        });
        let service =
            json!({"Name": name, "Port": application.port, "Connect": {"SidecarService": sidecar}});
        member
            .send_as(&token.secret, "PUT /v1/agent/service/register", &service)
            .success()
            .unwrap();
        let token_file = member.agent.dir().join(format!("{name}.token"));
        fs::write(&token_file, &token.secret).unwrap();
        let mut command = Command::new(binary("lictor"));
        command.args([
            "connect",
            if envoy.is_some() { "envoy" } else { "proxy" },
            "-sidecar-for",
            name,
            "-token-file",
        ]);
        command.arg(&token_file).env("CONSUL_HTTP_ADDR", member.http_address());
        if let Some(envoy) = envoy {
            command
                .args(["-admin-bind", &format!("127.0.0.1:{admin}"), "-envoy-binary"])
                .arg(envoy);
            // `api` must deny requests without the end of a drain.
            command.args([
                "--",
                "--concurrency",
                "1",
                "--drain-time-s",
                if name == "api" { "600" } else { "1" },
            ]);
        }
        let process = Process::start(&mut command, &member.agent.dir().join(format!("{name}.log")));
        Self { port, upstream, token_file, process, application }
    }

    pub(super) fn write_token(&self, secret: &str) {
        fs::write(&self.token_file, format!("{secret}\r\n")).unwrap();
    }

    pub(super) fn reaches_db(&self) -> bool {
        fetch::get(&format!("http://127.0.0.1:{}/", self.upstream)) == "db"
    }
}

impl Native {
    pub(super) fn new(member: &Member, token: &ServiceToken) -> Self {
        let request = format!("GET /v1/agent/connect/ca/leaf/{}", token.service);
        let leaf: Value = within(LIMIT, "a certificate", || {
            member.send_as(&token.secret, &request, &Value::Null).success().ok()?.json().ok()
        });
        let [chain, key] =
            ["CertPEM", "PrivateKeyPEM"].map(|it| leaf[it].as_str().unwrap().as_bytes());
        let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyServer))
            .with_client_auth_cert(
                CertificateDer::pem_slice_iter(chain).flatten().collect(),
                PrivateKeyDer::from_pem_slice(key).unwrap(),
            )
            .unwrap();
        Self { leaf, config: Arc::new(config) }
    }

    /// Returns a connection that has carried a request.
    pub(super) fn connect(&self, proxy: &Proxy) -> Option<Connection> {
        let stream = tls::handshake(
            TcpStream::connect(("127.0.0.1", proxy.port)).ok()?,
            &self.config,
            "mesh",
        )
        .ok()?;
        let mut connection = Connection::new(stream).with_timeout();
        is_served(&mut connection).then_some(connection)
    }

    pub(super) fn wait_for_connection(&self, proxy: &Proxy) -> Connection {
        within(LIMIT, "an admitted connection", || self.connect(proxy))
    }
}

pub(super) fn is_served(connection: &mut Connection) -> bool {
    connection.exchange("GET /", &[], b"").is_ok_and(|it| it.status() == 200)
}

#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    lictor_api::verify_signatures!(tls13);
}
