//! Opens connections to key servers and authorization services, and runs their tasks.

use std::{io, sync::Arc};

use hyper::rt::Executor;
use lictor_sidecar_base::drain::Drain;
use lictor_sidecar_net::dial::{DialError, DnsCache};
use tokio::net::TcpStream;

use super::key_health::KeyHealth;

/// Opens a connection to one backend of a gateway, by its ID.
pub type DialBackend = Arc<dyn Fn(&str) -> io::Result<TcpStream> + Send + Sync>;

#[derive(Clone)]
pub struct Connector {
    dns: Arc<DnsCache>,
    /// If set, every connection leads to this backend of a gateway.
    backend: Option<(Arc<str>, DialBackend)>,
    pub(super) drain: Drain,
    pub(super) key_health: Arc<KeyHealth>,
}

impl Connector {
    pub fn new(drain: Drain, key_health: Arc<KeyHealth>) -> Self {
        Self { dns: Arc::default(), backend: None, drain, key_health }
    }

    pub(super) fn to_backend(&self, id: &str, dial: &DialBackend) -> Self {
        Self { backend: Some((id.into(), Arc::clone(dial))), ..self.clone() }
    }

    pub(super) fn has_backend(&self) -> bool {
        self.backend.is_some()
    }

    /// Connects to a host as it is written in a URL. The caller must apply a timeout.
    pub(super) async fn connect(&self, host: &str, port: u16) -> Result<TcpStream, DialError> {
        if let Some((id, dial)) = &self.backend {
            return Ok(dial(id)?);
        }
        let stream = self.dns.dial(host.trim_matches(['[', ']']), port).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}

/// Runs the task of a connection. The task stops when the shutdown grace period ends.
impl<F> Executor<F> for Connector
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, task: F) {
        let (cut, task) = (self.drain.cut.clone(), Box::pin(task));
        self.drain.tasks.spawn_transient("authorization connection", async move {
            cut.run_until_cancelled(task).await;
        });
    }
}
