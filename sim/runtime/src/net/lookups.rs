//! Name servers. Every address counts as a name, which is resolved through the cache that production uses.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_runtime::{AddressCache, NetError, Resolved};

use super::{SimNet, address};

/// The name server of one machine, and what its process knows.
#[derive(Default)]
pub(super) struct Lookups {
    /// How long a new lookup takes.
    time: Duration,
    cache: AddressCache,
    /// When the lookup of each machine's name ends.
    pending: BTreeMap<u8, Duration>,
}

impl Lookups {
    /// Forgets what the process knew.
    pub(super) fn on_process_exit(&mut self) {
        (self.cache, self.pending) = Default::default();
    }

    fn complete_due(&mut self, now: Duration) {
        for (machine, at) in self.pending.extract_if(.., |_, at| *at <= now) {
            let found = vec![address(machine, 0)];
            self.cache.complete(&name(machine), Ok(found), at);
        }
    }
}

fn name(machine: u8) -> String {
    format!("machine-{machine}")
}

impl SimNet {
    /// Makes each new DNS lookup of this machine take `time`.
    pub fn set_lookup_time(&self, time: Duration) {
        self.with_lookups(|lookups, _| lookups.time = time);
    }

    /// Resolves the name of the machine `to` within `limit`.
    pub(super) async fn look_up(&self, to: u8, limit: Duration) -> Result<Resolved, NetError> {
        let host = name(to);
        let wait = self.with_lookups(|lookups, now| {
            let plan = lookups.cache.plan(&host, limit, now);
            if plan.starts_lookup {
                lookups.pending.insert(to, now + lookups.time);
            }
            plan.wait.min(lookups.pending[&to] - now)
        });
        if !wait.is_zero() {
            self.fabric.sleep(wait).await;
        }
        self.with_lookups(|lookups, now| lookups.cache.addresses(&host, 0, now))
    }

    fn with_lookups<T>(&self, access: impl FnOnce(&mut Lookups, Duration) -> T) -> T {
        let now = self.fabric.now();
        let mut state = self.fabric.lock();
        let lookups = state.lookups.entry(self.machine).or_default();
        lookups.complete_due(now);
        access(lookups, now)
    }
}
