//! Tests of the ACL setup, with a single server and a Secret in memory.

use std::sync::Mutex;

use tokio::time::timeout;

use super::*;
use crate::testing::start_single_server;

#[derive(Default)]
struct InMemorySecret {
    token: Mutex<Option<Secret>>,
    /// Whether a write takes effect but its response is lost.
    loses_responses: bool,
}

impl InMemorySecret {
    fn with_token(token: &str) -> Self {
        Self { token: Mutex::new(Some(token.into())), loses_responses: false }
    }

    fn token(&self) -> Option<Secret> {
        self.token.lock().unwrap().clone()
    }
}

impl TokenSecretStore for InMemorySecret {
    async fn read_token(&self, _: &str, _: &str) -> Result<Option<Secret>, KubernetesError> {
        Ok(self.token())
    }

    async fn write_token_if_absent(
        &self,
        _: &str,
        _: &str,
        new: &Secret,
    ) -> Result<(), KubernetesError> {
        self.token.lock().unwrap().get_or_insert_with(|| new.clone());
        if self.loses_responses { Err(KubernetesError::Timeout) } else { Ok(()) }
    }
}

fn hash(secret: &str) -> SecretHash {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, secret.as_bytes());
    digest.as_ref().try_into().unwrap()
}

async fn new_bootstrap_token_task() -> BootstrapTokenTask {
    BootstrapTokenTask {
        server: start_single_server().await,
        secret: "acl".to_owned(),
        key: "token".to_owned(),
        is_enforced: false,
        initial: InitialTokens::default(),
        hash,
    }
}

fn is_management_token(task: &BootstrapTokenTask, secret: &str) -> bool {
    let state = task.server.store().snapshot();
    let stored = state.acl.token_by_secret(&hash(secret));
    stored.is_some_and(|it| it.token.policies.iter().any(|link| link.id == GLOBAL_MANAGEMENT_ID))
}

#[tokio::test]
async fn creates_management_token_only_once() {
    let (task, secret) = (new_bootstrap_token_task().await, InMemorySecret::default());
    task.ensure_management_token(&secret).await.unwrap();
    let token = secret.token().unwrap();
    assert!(is_management_token(&task, token.expose()));
    let index = task.server.store().snapshot().acl.bootstrap_index();
    task.ensure_management_token(&secret).await.unwrap();
    assert_eq!(task.server.store().snapshot().acl.bootstrap_index(), index);
    assert_eq!(secret.token(), Some(token));
}

#[tokio::test]
async fn interrupted_setup_continues_with_stored_token() {
    let task = new_bootstrap_token_task().await;
    let secret = InMemorySecret { loses_responses: true, ..InMemorySecret::default() };
    assert!(matches!(
        task.ensure_management_token(&secret).await,
        Err(BootstrapTokenError::Kubernetes(_))
    ));
    assert_eq!(task.server.store().snapshot().acl.bootstrap_index(), 0);
    let token = secret.token().unwrap();
    task.ensure_management_token(&secret).await.unwrap();
    assert!(is_management_token(&task, token.expose()));
}

#[tokio::test]
async fn bootstrapped_cluster_adds_token_from_secret_only_if_enforced() {
    let mut task = new_bootstrap_token_task().await;
    task.ensure_management_token(&InMemorySecret::with_token("first")).await.unwrap();
    let (empty, other) = (InMemorySecret::default(), InMemorySecret::with_token("second"));
    assert!(matches!(
        task.ensure_management_token(&other).await,
        Err(BootstrapTokenError::UnknownToken)
    ));
    assert!(!is_management_token(&task, "second"));

    task.is_enforced = true;
    assert!(matches!(
        task.ensure_management_token(&empty).await,
        Err(BootstrapTokenError::AlreadyBootstrapped)
    ));
    assert_eq!(empty.token(), None);
    task.ensure_management_token(&other).await.unwrap();
    assert!(is_management_token(&task, "first") && is_management_token(&task, "second"));
}

#[tokio::test]
async fn deleted_token_stays_deleted_until_the_secret_changes() {
    let task = BootstrapTokenTask { is_enforced: true, ..new_bootstrap_token_task().await };
    let [first, second] = ["first", "second"].map(InMemorySecret::with_token);
    task.ensure_management_token(&first).await.unwrap();
    let stored =
        task.server.store().snapshot().acl.token_by_secret(&hash("first")).unwrap().clone();
    let deletion = AclCommand::DeleteTokens(vec![stored.token.accessor_id.clone()]);
    task.server.propose(Command::Acl(deletion)).await.unwrap();
    assert!(matches!(
        task.ensure_management_token(&first).await,
        Err(BootstrapTokenError::DeletedToken)
    ));
    task.ensure_management_token(&second).await.unwrap();
    assert!(!is_management_token(&task, "first") && is_management_token(&task, "second"));
}

#[tokio::test]
async fn creates_auth_method_without_binding_rules() {
    let server = start_single_server().await;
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
