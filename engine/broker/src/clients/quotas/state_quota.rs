//! Applies `producer_byte_rate` to the state that coordinators store for a client: sessions, wills,
//! groups, offsets and transactions.

use std::time::Duration;

use highwater_metadata::quotas::QuotaKey;

use super::buckets::SharedBucket;
use super::client_quotas::Usage;
use super::throttle::DEBT_MAX;
use super::{ClientQuotas, QuotaClient, Throttle};

/// Which writes of a quota entity stop first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WritePriority {
    /// Frequent writes, such as offset commits. They wait while there is any debt.
    Low,
    /// Writes without which a client cannot connect or stay in its group. They may add ten seconds
    /// of debt, so the frequent writes do not starve them.
    High,
}

/// The limit on the state that one client writes. Its token bucket is not that of the records, so a
/// throttled producer does not delay the consumers of the same user.
///
/// Takes no lock while the cluster has no quotas.
#[derive(Clone, Copy)]
pub struct StateQuota<'a> {
    quotas: &'a ClientQuotas,
    client: QuotaClient<'a>,
}

impl<'a> StateQuota<'a> {
    /// About what the log adds to the key and value of a record that is a batch of its own.
    pub const RECORD_BYTES: usize = 96;

    /// The quota of `client`.
    pub fn new(quotas: &'a ClientQuotas, client: QuotaClient<'a>) -> Self {
        Self { quotas, client }
    }

    /// The quota of `user`, for state that belongs to no single client id.
    pub fn of_user(quotas: &'a ClientQuotas, user: &'a str) -> Self {
        Self::new(
            quotas,
            QuotaClient {
                user,
                client_id: "",
            },
        )
    }

    /// Whether a write of any size may start now.
    pub fn allows(self, priority: WritePriority) -> bool {
        let debt_max = match priority {
            WritePriority::Low => Duration::ZERO,
            WritePriority::High => DEBT_MAX,
        };
        self.bucket()
            .is_none_or(|bucket| bucket.lock().delay(self.quotas.runtime.mono()) <= debt_max)
    }

    /// Waits for [`StateQuota::allows`]. Returns `false` after about `limit`.
    pub async fn wait(self, priority: WritePriority, limit: Duration) -> bool {
        let mut waited = Duration::ZERO;
        while !self.allows(priority) {
            if waited >= limit {
                return false;
            }
            waited += self.pause().await;
        }
        true
    }

    /// Sleeps until the next attempt, and returns the time. The time is fixed: otherwise all
    /// connections of a user would wake for each write that the quota allows.
    pub async fn pause(self) -> Duration {
        let pause = Throttle::RECHECK_INTERVAL;
        self.quotas.count_pause(QuotaKey::ProducerByteRate, pause);
        self.quotas.runtime.sleep(pause).await;
        pause
    }

    /// Records a write that takes `len` bytes in the log.
    pub fn record(self, len: usize) {
        if len > 0
            && let Some(bucket) = self.bucket()
        {
            bucket.lock().take(len as u64, self.quotas.runtime.mono());
        }
    }

    fn bucket(self) -> Option<SharedBucket> {
        self.quotas
            .bucket(Usage::State, self.client, self.quotas.version()?)
    }
}
