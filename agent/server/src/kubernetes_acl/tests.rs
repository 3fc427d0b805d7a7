//! Tests of the ACL setup, with a single server and a Secret in memory.

use std::sync::Mutex;

use tokio::time::timeout;

use super::*;
use crate::testing::single_server;

#[derive(Default)]
struct MemorySecret {
    token: Mutex<Option<Secret>>,
    /// Whether a write takes effect but its response is lost.
    loses_responses: bool,
}

impl MemorySecret {
    fn holding(token: &str) -> Self {
        Self { token: Mutex::new(Some(token.into())), loses_responses: false }
    }

    fn token(&self) -> Option<Secret> {
        self.token.lock().unwrap().clone()
    }
}

impl TokenStore for MemorySecret {
    async fn read(&self, _: &str, _: &str) -> Result<Option<Secret>, KubernetesError> {
        Ok(self.token())
    }

    async fn store_if_absent(&self, _: &str, _: &str, new: &Secret) -> Result<(), KubernetesError> {
        self.token.lock().unwrap().get_or_insert_with(|| new.clone());
        if self.loses_responses { Err(KubernetesError::Timeout) } else { Ok(()) }
    }
}

fn hash(secret: &str) -> SecretHash {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, secret.as_bytes());
    digest.as_ref().try_into().unwrap()
}

async fn new_task() -> BootstrapToken {
    BootstrapToken {
        server: single_server().await,
        secret: "acl".to_owned(),
        key: "token".to_owned(),
        is_enforced: false,
        initial: InitialTokens::default(),
        hash,
    }
}

fn is_management_token(task: &BootstrapToken, secret: &str) -> bool {
    let state = task.server.store().snapshot();
    let stored = state.acl.token_by_secret(&hash(secret));
    stored.is_some_and(|it| it.token.policies.iter().any(|link| link.id == GLOBAL_MANAGEMENT_ID))
}

#[tokio::test]
async fn creates_token_once() {
    let (task, secret) = (new_task().await, MemorySecret::default());
    task.reconcile(&secret).await.unwrap();
    let token = secret.token().unwrap();
    assert!(is_management_token(&task, token.expose()));
    let index = task.server.store().snapshot().acl.bootstrap_index();
    task.reconcile(&secret).await.unwrap();
    assert_eq!(task.server.store().snapshot().acl.bootstrap_index(), index);
    assert_eq!(secret.token(), Some(token));
}

#[tokio::test]
async fn interrupted_setup_continues_with_stored_token() {
    let task = new_task().await;
    let secret = MemorySecret { loses_responses: true, ..MemorySecret::default() };
    assert!(matches!(task.reconcile(&secret).await, Err(SetupError::Kubernetes(_))));
    assert_eq!(task.server.store().snapshot().acl.bootstrap_index(), 0);
    let token = secret.token().unwrap();
    task.reconcile(&secret).await.unwrap();
    assert!(is_management_token(&task, token.expose()));
}

#[tokio::test]
async fn bootstrapped_cluster_gets_only_an_enforced_token() {
    let mut task = new_task().await;
    task.reconcile(&MemorySecret::holding("first")).await.unwrap();
    let (empty, other) = (MemorySecret::default(), MemorySecret::holding("second"));
    assert!(matches!(task.reconcile(&other).await, Err(SetupError::UnknownToken)));
    assert!(!is_management_token(&task, "second"));

    task.is_enforced = true;
    assert!(matches!(task.reconcile(&empty).await, Err(SetupError::AlreadyBootstrapped)));
    assert_eq!(empty.token(), None);
    task.reconcile(&other).await.unwrap();
    assert!(is_management_token(&task, "first") && is_management_token(&task, "second"));
}

#[tokio::test]
async fn creates_auth_method_without_binding_rules() {
    let server = single_server().await;
    let task = tokio::spawn(maintain_auth_method(server.clone(), "pods".to_owned()));
    let created = server.store().wait_for(|state: &State, topics: &mut WatchSet| {
        topics.add(Topic::Acl);
        state.acl.auth_method("pods").cloned()
    });
    let method = timeout(Duration::from_secs(30), created).await.unwrap();
    task.abort();
    lictor_auth::login::check(&method).unwrap();
    assert_eq!(server.store().snapshot().acl.binding_rules().count(), 0);
}
