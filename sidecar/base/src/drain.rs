//! Graceful shutdown: stop accepting inbound connections, let open connections finish, and reset
//! the rest.
//!
//! Upstream listeners stay open until the last connection has ended, because the application may
//! need them to finish a request. After a hot restart they close immediately, because the new
//! process serves them. [`Drain`] tracks the task of every listener and connection, and no task
//! outlives [`Drain::finish`].

use std::time::Duration;

use hyper::rt::Executor;
use lictor_runtime::{Tasks, accept::Connections};
use tokio_util::sync::CancellationToken;

/// Time allowed for the remaining connections to be reset and logged.
const RESET_TIMEOUT: Duration = Duration::from_secs(1);

/// The graceful shutdown state, shared by all listeners and connections.
#[derive(Debug, Clone)]
pub struct Drain {
    /// The task group of all listeners and connections. Shutting it down closes all listeners.
    pub tasks: Tasks,
    /// The subgroup of `tasks` for inbound listeners.
    pub public: Tasks,
    pub connections: Connections,
    /// Canceled when a graceful shutdown starts. Idle reusable connections close at that point.
    pub begun: CancellationToken,
    /// Canceled when the grace period ends. Open connections are reset at that point.
    pub cut: CancellationToken,
}

impl Default for Drain {
    fn default() -> Self {
        let tasks = Tasks::new();
        let (public, connections) = (tasks.group(), Connections::new(&tasks, "connection"));
        let (begun, cut) = (CancellationToken::new(), CancellationToken::new());
        Self { tasks, public, connections, begun, cut }
    }
}

impl Drain {
    /// Closes all listeners and waits for all connections, including any accepted while closing.
    pub async fn close(&self) {
        self.begun.cancel();
        self.tasks.shutdown().cancel();
        self.tasks.task_tracker().close();
        self.tasks.task_tracker().wait().await;
    }

    /// Performs a graceful shutdown. Waits up to `grace` for open connections to finish, and then
    /// resets the rest. Returns as soon as no connection is open. If `accepts` is true, new inbound
    /// connections are still accepted during the wait.
    pub async fn finish(&self, grace: Duration, accepts: bool) {
        self.begun.cancel();
        if !accepts {
            self.public.shutdown().cancel();
        }
        let open = self.connections.open();
        if open > 0 {
            tracing::info!(open, grace = ?grace, "draining");
        }
        let cutting = async {
            tokio::time::sleep(grace).await;
            tracing::warn!(
                open = self.connections.open(),
                "drain period is over, resetting open connections"
            );
            self.tasks.shutdown().cancel();
            self.cut.cancel();
            std::future::pending::<()>().await;
        };
        tokio::select! {
            _ = self.connections.drain(grace + RESET_TIMEOUT) => {}
            () = cutting => {}
        }
        self.tasks.shutdown().cancel();
    }
}

/// An executor for hyper's background tasks. It tracks them with the sidecar's connections, so that
/// shutdown waits for them.
#[derive(Debug, Clone)]
pub struct ConnectionTaskExecutor(pub Connections);

impl<F> Executor<F> for ConnectionTaskExecutor
where
    F: Future<Output: Send> + Send + 'static,
{
    fn execute(&self, task: F) {
        // Ignore the error of hyper's connection task, because the pending request fails with the
        // same error.
        self.0.spawn(async move { drop(task.await) });
    }
}
