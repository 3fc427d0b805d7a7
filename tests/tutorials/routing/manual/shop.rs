//! The services that the manual's examples assume.

use crate::rig::{application::Application, client::Client, jwt::TokenIssuer, mesh::Mesh};

/// `web` calls `api`. The mesh starts without config entries, and no instance of `api` has the
/// version `v1` or `v2`.
pub(super) struct Shop {
    pub(super) mesh: Mesh,
    /// The upstream of `web` for `api`.
    pub(super) client: Client,
    /// The applications of `api`, in the order of their start.
    pub(super) api: Vec<Application>,
    pub(super) billing: [Application; 2],
    pub(super) issuer: TokenIssuer,
    pub(super) authorizer: Application,
    pub(super) collector: Application,
    key_server: Application,
    _backup: Application,
}

impl Shop {
    pub(super) fn start() -> Self {
        let mut mesh = Mesh::start_without_entries();
        let api = vec![mesh.start_instance("api", "api-1")];
        let billing = ["billing-1", "billing-2"].map(|id| mesh.start_instance("billing", id));
        let backup = mesh.start_instance("api-backup", "backup");
        let [client] = mesh.start_caller(["api"]);
        client.wait_for_outcome("GET /", "api-1");
        let issuer = TokenIssuer::generate();
        Self {
            mesh,
            client,
            api,
            billing,
            key_server: Application::start(&issuer.key_set().to_string()),
            issuer,
            authorizer: Application::start("authorizer"),
            collector: Application::start("{}"),
            _backup: backup,
        }
    }

    /// Replaces the addresses of the examples' external servers with those of the test's own.
    pub(super) fn with_local_addresses(&self, example: &str) -> String {
        let address = |server: &Application| format!("127.0.0.1:{}", server.port);
        let key_set_url = format!("http://{}/jwks.json", address(&self.key_server));
        example
            .replace("https://login.example.com/.well-known/jwks.json", &key_set_url)
            .replace("127.0.0.1:9292", &address(&self.authorizer))
            .replace("collector.monitoring:4318", &address(&self.collector))
    }
}
