//! The service behind the login hook. During the faults it is slow, fails and changes its mind. It
//! records each decision, so that a login can be compared with what its broker was told.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::{HookResponse, LoginService};
use highwater_runtime::Lock;
use highwater_runtime::task::LocalBoxFuture;
use highwater_sim_runtime::{SimRng, between, chance, stream};
use highwater_types::Secret;
use serde::Deserialize;
use serde_json::json;

use super::users::User;
use crate::exec;
use crate::plan::{one_of, pick_ms};

/// `login.hook.timeout.ms`.
pub const TIMEOUT: Duration = Duration::from_millis(400);

/// The password of every device.
pub const PASSWORD: &str = "device-password";

/// A super user without a password on the brokers.
pub const ROOT: &str = "root";

/// The device whose logins are denied only during the faults, and otherwise have no expiry.
pub const DEVICE: &str = "device";

/// The user names that the service knows, each with the principal that it names.
pub const DEVICES: [(&str, Option<&str>); 7] = [
    (DEVICE, None),
    ("alias", Some("fleet")),
    (ROOT, None),
    ("as-root", Some(ROOT)),
    ("as-anonymous", Some("ANONYMOUS")),
    ("as-meter", Some("meter")),
    // A user of the brokers, about which they must not ask.
    ("meter", Some("fleet")),
];

/// The fields of a request in which the simulated clients differ.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct Credentials {
    pub user: String,
    pub password: String,
    pub client_id: String,
    pub protocol: String,
}

/// A decision that has reached a broker.
#[derive(Clone, Copy, Debug)]
pub struct Verdict {
    pub at: Duration,
    pub allows: bool,
    pub lifetime: Option<Duration>,
}

/// The instance of the service that one broker calls.
pub struct SimLoginService(Lock<State>);

struct State {
    rng: SimRng,
    has_faults: bool,
    verdicts: BTreeMap<Credentials, Vec<Verdict>>,
}

impl SimLoginService {
    pub fn new(seed: u64, node: u8) -> Arc<Self> {
        Arc::new(Self(Lock::new(State {
            rng: stream(seed, &format!("login-service.{node}")),
            has_faults: true,
            verdicts: BTreeMap::new(),
        })))
    }

    pub fn end_faults(&self) {
        self.0.lock().has_faults = false;
    }

    /// The decisions on `credentials` so far.
    pub fn verdicts(&self, credentials: &Credentials) -> Vec<Verdict> {
        let state = self.0.lock();
        state.verdicts.get(credentials).cloned().unwrap_or_default()
    }

    /// A response that is no decision, although most look like an allow.
    async fn fail(kind: u64) -> Result<HookResponse, String> {
        match kind {
            0 => Err("connection refused".to_owned()),
            1 => Ok(response(500, r#"{"allow":true}"#)),
            2 => Ok(response(200, r#"{"allow":"true"}"#)),
            3 => Ok(response(200, r#"{"allow":true,"expires":1}"#)),
            _ => {
                exec::sleep(2 * TIMEOUT).await;
                Err("connection lost".to_owned())
            }
        }
    }

    fn decide(&self, credentials: Credentials) -> HookResponse {
        let state = &mut *self.0.lock();
        let device = DEVICES.iter().find(|(user, _)| *user == credentials.user);
        let is_revoked = state.has_faults && chance(&mut state.rng, 200);
        let allows = device.is_some() && credentials.password == PASSWORD && !is_revoked;
        let expires_in = one_of(&mut state.rng, &[None, Some(1), Some(2)]);
        let expires_in = expires_in.filter(|_| state.has_faults);
        state
            .verdicts
            .entry(credentials)
            .or_default()
            .push(Verdict {
                at: exec::now(),
                allows,
                lifetime: expires_in.map(Duration::from_secs),
            });
        let principal = device.and_then(|(_, principal)| *principal);
        let body = json!({"allow": allows, "principal": principal, "expires_in": expires_in});
        response(200, &body.to_string())
    }
}

impl LoginService for SimLoginService {
    fn post(&self, body: Secret<Vec<u8>>) -> LocalBoxFuture<'_, Result<HookResponse, String>> {
        let credentials: Credentials =
            serde_json::from_slice(body.expose()).expect("the request has these fields");
        // The logins of a tenant come here while it is deleted, and must then be rejected.
        let is_tenant = User::TENANTS
            .iter()
            .any(|user| user.name() == credentials.user);
        let state = &mut *self.0.lock();
        let delay = pick_ms(&mut state.rng, 1, TIMEOUT.as_millis() as u64 / 2);
        let fails = state.has_faults && !is_tenant && chance(&mut state.rng, 250);
        let failure = fails.then(|| between(&mut state.rng, 0, 4));
        Box::pin(async move {
            exec::sleep(delay).await;
            match failure {
                Some(kind) => Self::fail(kind).await,
                None => Ok(self.decide(credentials)),
            }
        })
    }
}

fn response(status: u16, body: &str) -> HookResponse {
    let body = Secret::new(body.into());
    HookResponse { status, body }
}
