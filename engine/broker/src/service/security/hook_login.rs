//! Turns a decision of the login hook into the outcome of a login.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::acl::HookLogin;
use highwater_metadata::settings::Protocol;
use highwater_types::Secret;

use super::hook::{Decision, HookRequest, LoginHook, Rejection, check_principal, is_user_name};
use super::{Authenticated, Login, LoginFailed, LoginService, Security};

impl Security {
    /// Sets how the login hook is called. Call it before clients are served. It has no effect
    /// without `login.hook.url`.
    pub fn set_login_service(&self, service: Arc<dyn LoginService>) {
        if let Some(hook) = &self.hook {
            hook.set_service(service);
        }
    }

    /// Why the last call of the login hook failed, if that was in the last minute.
    pub fn login_hook_failure(&self) -> Option<String> {
        self.hook.as_ref()?.recent_failure()
    }

    /// Whether the login hook decides a password login of `user`. It then bounds the work itself,
    /// and may take long: do not make other logins wait for this one.
    pub fn uses_login_hook(&self, protocol: Protocol, user: &str) -> bool {
        self.hook_for(protocol, user).is_some()
    }

    pub(super) fn hook_for(&self, protocol: Protocol, user: &str) -> Option<&LoginHook> {
        let hook = self.hook.as_ref()?;
        (protocol != Protocol::Http && !self.users().contains(user)).then_some(hook)
    }

    pub(super) async fn log_in_by_hook(
        &self,
        hook: &LoginHook,
        login: &Login,
        (user, password): (&str, &[u8]),
    ) -> Result<Authenticated, LoginFailed> {
        let request = HookRequest {
            user,
            password: Secret::new(password),
            client_id: &login.client_id,
            address: login.peer.ip(),
            interface: &login.interface,
        };
        let outcome = if is_user_name(user) {
            let asked = Arc::new(request.encode());
            let decision = hook.decide(&asked, request.address).await;
            decision.and_then(|decision| self.apply(hook, login, &asked, decision))
        } else {
            Some(Err(Rejection::UserName))
        };
        let counters = &self.counters.hook;
        match outcome {
            Some(Ok(client)) => {
                counters.allowed.add(1);
                self.audit.successful_login(&client.identity, "login hook");
                Ok(client)
            }
            Some(Err(why)) => {
                counters.denied.add(1);
                self.reject(login, &why).await;
                Err(LoginFailed::wrong_password(login.mechanism))
            }
            None => {
                counters.unavailable.add(1);
                // Paces a client that retries at once.
                self.delay_failure().await;
                Err(LoginFailed::unavailable(login.mechanism))
            }
        }
    }

    /// Checks `decision` against the current users. `None` if it no longer applies.
    fn apply(
        &self,
        hook: &LoginHook,
        login: &Login,
        asked: &Arc<HookLogin>,
        decision: Decision,
    ) -> Option<Result<Authenticated, Rejection>> {
        let (users, user) = (self.users(), &*asked.user);
        // It was created during the call. The client's next attempt is checked against its password.
        if users.contains(user) {
            return None;
        }
        let Decision::Allow {
            principal,
            expires_at,
        } = decision
        else {
            return Some(Err(Rejection::Denied));
        };
        let mut identity = self.identity(principal.as_deref().unwrap_or(user), login.peer.ip());
        identity.hook_login = Some(Arc::clone(asked));
        let forbidden: &[String] = if hook.allows_super_users() {
            &[]
        } else {
            &self.settings.super_users
        };
        if let Err(why) = check_principal(&identity, &users, forbidden) {
            hook.log_rejection(why);
            return Some(Err(why));
        }
        let lifetime = expires_at.map(|end| end.saturating_sub(self.runtime.mono()));
        // To a Kafka client, a lifetime of 0 ms means that there is none.
        if lifetime.is_some_and(|left| left < Duration::from_millis(1)) {
            return None;
        }
        Some(Ok(Authenticated {
            identity: identity.via(login.interface.clone()),
            lifetime: self.limit_lifetime(login, lifetime),
        }))
    }
}
