//! Requests to reload certificates and token keys. The command line sends one on SIGHUP.

use tokio::sync::watch;

/// Makes the brokers that were configured with it, or with a clone, reload their certificates and
/// their JWKS immediately. They also notice changed certificate files without it.
#[derive(Clone, Debug, Default)]
pub struct ReloadTrigger(watch::Sender<()>);

/// Receives the requests that are made after its creation. Several may arrive as one.
pub(crate) struct ReloadRequests(watch::Receiver<()>);

impl ReloadTrigger {
    /// Requests a reload, and returns without waiting for it.
    pub fn reload(&self) {
        self.0.send_replace(());
    }

    pub(crate) fn subscribe(&self) -> ReloadRequests {
        ReloadRequests(self.0.subscribe())
    }
}

impl ReloadRequests {
    /// Waits for the next request. Cancel safe.
    pub(crate) async fn next(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending().await
        }
    }
}
