//! Counts failed logins and denials, for metrics.

use std::sync::Arc;

use highwater_metadata::settings::Protocol;
use highwater_runtime::metrics::{Counter, KeyedCounter};
use highwater_sasl::Mechanism;

use super::HookCounters;

/// The counters of [`Security`](super::Security), since the broker started.
#[derive(Debug, Default)]
pub struct SecurityCounters {
    /// Operations that the ACLs denied.
    pub denials: Counter,
    /// The logins and calls of the login hook.
    pub hook: Arc<HookCounters>,
    /// By the names of the protocol and the mechanism.
    failures: KeyedCounter<(&'static str, &'static str)>,
}

/// Stands for the mechanism of a login that failed before any credential was checked.
const NO_MECHANISM: &str = "none";

impl SecurityCounters {
    /// The number of failed logins for every protocol and mechanism, with their names.
    pub fn login_failures(&self) -> Vec<(&'static str, &'static str, u64)> {
        let (counts, mut all) = (self.failures.get(), Vec::new());
        for protocol in [Protocol::Kafka, Protocol::Mqtt, Protocol::Http].map(Protocol::label) {
            let mechanisms = Mechanism::ALL.map(Mechanism::name);
            for mechanism in mechanisms.into_iter().chain([NO_MECHANISM]) {
                let count = counts.get(&(protocol, mechanism)).copied();
                all.push((protocol, mechanism, count.unwrap_or(0)));
            }
        }
        all
    }

    pub(super) fn count_failure(&self, protocol: Protocol, mechanism: Option<Mechanism>) {
        let mechanism = mechanism.map_or(NO_MECHANISM, Mechanism::name);
        self.failures.increment((protocol.label(), mechanism));
    }
}
