//! Keeps the credentials of a role in use while their renewal fails.
//!
//! `object_store` renews them five minutes before they expire, and fails every request if that fails.

use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_runtime::Lock;
use object_store::CredentialProvider;
use object_store::aws::{AwsCredential, AwsCredentialProvider};

/// The time after a failed renewal in which the credential service gets no request.
const RENEWAL_PAUSE: Duration = Duration::from_secs(2);

pub(super) struct LastCredentials {
    provider: AwsCredentialProvider,
    last: Lock<Option<Arc<AwsCredential>>>,
    /// When the last renewal failed; `None` if it succeeded.
    failed_at: Lock<Option<Instant>>,
}

impl LastCredentials {
    pub(super) fn new(provider: AwsCredentialProvider) -> Self {
        Self {
            provider,
            last: Lock::default(),
            failed_at: Lock::default(),
        }
    }

    /// Whether the credentials in use may have expired.
    pub(super) fn are_stale(&self) -> bool {
        self.failed_at.lock().is_some()
    }
}

#[async_trait::async_trait]
impl CredentialProvider for LastCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let (last, failed_at) = (&self.last, &self.failed_at);
        let previous = last.lock().clone();
        let is_paused = (failed_at.lock()).is_some_and(|at| at.elapsed() < RENEWAL_PAUSE);
        if is_paused && let Some(previous) = previous {
            return Ok(previous);
        }
        match self.provider.get_credential().await {
            Ok(current) => {
                *last.lock() = Some(Arc::clone(&current));
                *failed_at.lock() = None;
                Ok(current)
            }
            Err(error) => {
                let previous = previous.ok_or(error)?;
                *failed_at.lock() = Some(Instant::now());
                Ok(previous)
            }
        }
    }
}

impl std::fmt::Debug for LastCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LastCredentials")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Succeeds only at the second call.
    #[derive(Debug, Default)]
    struct Service(AtomicUsize);

    #[async_trait::async_trait]
    impl CredentialProvider for Service {
        type Credential = AwsCredential;

        async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
            if self.0.fetch_add(1, Ordering::Relaxed) != 1 {
                let source = "down".into();
                return Err(object_store::Error::Generic { store: "", source });
            }
            Ok(Arc::new(AwsCredential {
                key_id: "id".to_owned(),
                secret_key: "secret".to_owned(),
                token: None,
            }))
        }
    }

    #[tokio::test]
    async fn only_the_first_credentials_must_be_obtained() {
        let credentials = LastCredentials::new(Arc::new(Service::default()));
        assert!(credentials.get_credential().await.is_err());
        for is_stale in [false, true, true] {
            assert_eq!(credentials.get_credential().await.unwrap().key_id, "id");
            assert_eq!(credentials.are_stale(), is_stale);
        }
    }
}
