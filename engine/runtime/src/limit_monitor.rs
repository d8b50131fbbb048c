//! Collects which principals each limit has rejected or delayed.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use highwater_types::{LimitExceeded, Principal};

use crate::{Lock, LogLimiter, MemoryAccount, Runtime, warn};

/// How many principals are counted for each resource. Bounds the number of metric series.
const PRINCIPALS_MAX: usize = 8;

/// A handle to the reports and the memory account of one broker. Shared by all cores.
#[derive(Clone)]
pub struct LimitMonitor {
    runtime: Runtime,
    resources: Arc<Lock<BTreeMap<&'static str, Reports>>>,
    memory: MemoryAccount,
}

/// The reports about one resource.
#[derive(Default)]
struct Reports {
    /// The most recently limited principal is last.
    counts: Vec<(Principal, u64)>,
    log: LogLimiter,
    /// The last report, with its monotonic time.
    last: Option<(Duration, LimitExceeded)>,
}

impl LimitMonitor {
    /// Logs through `runtime`.
    #[must_use]
    pub fn new(runtime: &Runtime, memory: MemoryAccount) -> Self {
        Self {
            runtime: runtime.clone(),
            resources: Arc::default(),
            memory,
        }
    }

    /// The broker's memory account.
    #[inline]
    #[must_use]
    pub fn memory(&self) -> &MemoryAccount {
        &self.memory
    }

    /// The last report about each resource, unless it is older than `age`.
    #[must_use]
    pub fn recent(&self, age: Duration) -> Vec<LimitExceeded> {
        let (now, resources) = (self.runtime.mono(), self.resources.lock());
        let last = resources.values().filter_map(|it| it.last.as_ref());
        last.filter(|(at, _)| now < *at + age)
            .map(|(_, it)| it.clone())
            .collect()
    }

    /// Reports one rejection, delay or reclaim. Logs at most once a minute for each resource. Health
    /// shows it as a warning, so do not report what costs a client nothing.
    pub fn report(&self, exceeded: &LimitExceeded) {
        let (resource, principal) = (exceeded.resource.name, &exceeded.principal);
        let mut resources = self.resources.lock();
        let reports = resources.entry(resource).or_default();
        reports.count(principal);
        reports.last = Some((self.runtime.mono(), exceeded.clone()));
        let suppressed = reports
            .log
            .try_log(self.runtime.mono(), LogLimiter::INTERVAL);
        drop(resources);
        if let Some(suppressed) = suppressed {
            let remedy = match exceeded.largest_state {
                Some(_) => "Delete what is unused, or raise memory.limit",
                None => {
                    "If that load is not expected, find its connections with `highwater client list`"
                }
            };
            warn!(
                self.runtime,
                principal = %principal,
                resource = resource,
                suppressed = suppressed,
                "{exceeded}. {remedy}"
            );
        }
    }

    /// The number of reports by resource name and principal.
    #[must_use]
    pub fn counts(&self) -> Vec<(&'static str, Principal, u64)> {
        let mut all = Vec::new();
        for (resource, reports) in self.resources.lock().iter() {
            let counts = reports.counts.iter().cloned();
            all.extend(counts.map(|(principal, count)| (*resource, principal, count)));
        }
        all
    }
}

impl fmt::Debug for LimitMonitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.counts()).finish()
    }
}

impl Reports {
    fn count(&mut self, principal: &Principal) {
        let known = self.counts.iter().position(|(it, _)| it == principal);
        let before = known.map_or(0, |at| self.counts.remove(at).1);
        if self.counts.len() == PRINCIPALS_MAX {
            self.counts.remove(0);
        }
        self.counts.push((principal.clone(), before + 1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_that_keeps_being_limited_keeps_its_count_among_many() {
        let (mut reports, greedy) = (Reports::default(), Principal::user("greedy"));
        for user in 0..100 {
            reports.count(&Principal::user(&user.to_string()));
            reports.count(&greedy);
        }
        assert_eq!(reports.counts[PRINCIPALS_MAX - 1..], [(greedy, 100)]);
    }
}
