//! Asks the login hook again about the clients that are connected, so that a revocation reaches them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use highwater_runtime::info;

use super::Security;
use super::hook::{Decision, LoginHook};
use crate::clients::connections::ClientConnection;

/// The rechecks take at most this share of the calls, so that logins do not wait for them.
const CALLS_DIVISOR: usize = 16;

impl Security {
    /// Starts the task that does so every `login.hook.recheck.ms`, if there is a hook.
    pub fn start_rechecks(self: &Arc<Self>) {
        let settings = self.settings.login_hook.as_ref();
        let Some(interval_ms) = settings.map(|hook| hook.recheck_ms).filter(|ms| *ms > 0) else {
            return;
        };
        let (security, runtime) = (Arc::downgrade(self), self.runtime.clone());
        self.runtime.spawn("login hook rechecks", async move {
            loop {
                runtime.sleep(Duration::from_millis(interval_ms)).await;
                let Some(security) = security.upgrade() else {
                    return;
                };
                security.recheck_all().await;
            }
        });
    }

    async fn recheck_all(&self) {
        let hook = self.hook.as_ref().expect("the settings have a hook");
        let calls_max = self.connections.hook_calls_max().div_ceil(CALLS_DIVISOR);
        let (mut cursor, mut closed_count) = (None, 0);
        loop {
            let (page, next) = self.connections.page(cursor, None);
            let checks = stream::iter(&page).map(|connection| self.recheck(hook, connection));
            let closed = checks
                .buffer_unordered(calls_max)
                .filter(|is_closed| std::future::ready(*is_closed));
            closed_count += closed.count().await;
            if next.is_none() {
                break;
            }
            cursor = next;
            self.runtime.yield_to_io().await;
        }
        if closed_count > 0 {
            self.runtime.mark("login-hook.revoked");
            info!(
                self.runtime,
                "closed {closed_count} connections: the login hook no longer allows them"
            );
        }
    }

    /// Closes `connection` if the service denies its login, or names another principal. Returns whether it has.
    async fn recheck(&self, hook: &LoginHook, connection: &ClientConnection) -> bool {
        let client = connection.info();
        let Some(login) = &client.hook_login else {
            return false;
        };
        let is_revoked = match hook.ask(login, client.address.0).await {
            None => false,
            Some(Decision::Deny) => true,
            Some(Decision::Allow { principal, .. }) => {
                client.principal.user_name() != Some(principal.as_deref().unwrap_or(&login.user))
            }
        };
        // It may have logged in again with another password.
        let is_closed = is_revoked && connection.info().hook_login == client.hook_login;
        if is_closed {
            self.connections.revoke(connection);
        }
        is_closed
    }
}
