//! Applies one client quota to one connection.

use std::time::Duration;

use highwater_metadata::quotas::QuotaKey;

use super::buckets::SharedBucket;
use super::client_quotas::Usage;
use super::{ClientQuotas, QuotaClient};

/// An allowance includes the bytes that the quota earns in this time, which bounds both the number
/// of transfers per second and the pause after each.
const CREDIT: Duration = Duration::from_millis(250);

/// While the debt of an entity takes longer than this to repay, the broker handles nothing more for
/// it. Otherwise each of its connections, also a new one, could add a request of any size.
pub(super) const DEBT_MAX: Duration = Duration::from_secs(10);

/// A connection's handle to a byte rate, or to its `request_percentage`, whose unit is microseconds.
///
/// ```text
///  bind --> allowance --0--------------> pause --> bind ...
///                     --n--> record --> pause (if the bucket is now in debt)
/// ```
/// A pause ends when the debt that existed at its start is repaid. The connection may then transfer
/// once, even if others have added debt meanwhile, so the connections of one entity take turns.
/// See [`Throttle::excess_debt`] for the limit to this.
///
/// Holds no memory and takes no lock while the cluster has no quotas.
#[derive(Debug, Default)]
pub struct Throttle(Option<Box<Binding>>);

/// The result of looking up a client's quota.
#[derive(Debug)]
struct Binding {
    key: QuotaKey,
    user: Box<str>,
    client_id: Box<str>,
    /// The version of the quotas that gave `bucket`.
    version: u64,
    bucket: Option<SharedBucket>,
    /// The end of the latest pause; `None` if there was none since the last transfer.
    resume_at: Option<Duration>,
}

impl Throttle {
    /// How often a paused connection calls [`Throttle::pause`] again, so that it notices a raised
    /// or deleted quota.
    pub const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

    /// Selects the quota `key` of `client` for the following calls. Returns whether there is one.
    #[inline]
    pub fn bind(&mut self, quotas: &ClientQuotas, key: QuotaKey, client: QuotaClient<'_>) -> bool {
        if quotas.version().is_none() {
            self.0 = None;
            return false;
        }
        if self
            .0
            .as_ref()
            .is_none_or(|current| current.client() != client)
        {
            self.0 = Some(Box::new(Binding {
                key,
                user: client.user.into(),
                client_id: client.client_id.into(),
                version: 0,
                bucket: None,
                resume_at: None,
            }));
        }
        self.limited(quotas).is_some()
    }

    /// How many bytes the connection should transfer next. One batch or message may exceed it.
    /// Returns 0 if the connection must wait for [`Throttle::pause`] first.
    pub fn allowance(&mut self, quotas: &ClientQuotas) -> usize {
        let excess = self.excess_debt(quotas, 0);
        let Some((bucket, resume_at)) = self.limited(quotas) else {
            return usize::MAX;
        };
        let (now, bucket) = (quotas.runtime.mono(), bucket.lock());
        let delay = bucket.delay(now);
        if !excess.is_zero() {
            *resume_at = (*resume_at).max(Some(now + excess));
        }
        if delay.is_zero() || *resume_at.get_or_insert(now + delay) <= now {
            bucket.allowance(CREDIT, now)
        } else {
            0
        }
    }

    /// How long the connection must wait because its entity is too far ahead of the quota. `prepaid`
    /// was recorded for work that is still to be done. Reads store nothing, and are exempt.
    #[inline]
    pub fn excess_debt(&mut self, quotas: &ClientQuotas, prepaid: usize) -> Duration {
        if self
            .0
            .as_ref()
            .is_none_or(|current| current.key == QuotaKey::ConsumerByteRate)
        {
            return Duration::ZERO;
        }
        self.limited(quotas).map_or(Duration::ZERO, |(bucket, _)| {
            let now = quotas.runtime.mono();
            bucket
                .lock()
                .delay_without(prepaid as u64, now)
                .saturating_sub(DEBT_MAX)
        })
    }

    /// Records a transfer of `bytes`. Returns the pause that it causes.
    #[inline]
    pub fn record(&mut self, quotas: &ClientQuotas, bytes: usize) -> Duration {
        let Some((bucket, resume_at)) = self.limited(quotas).filter(|_| bytes > 0) else {
            return Duration::ZERO;
        };
        let (now, mut bucket) = (quotas.runtime.mono(), bucket.lock());
        bucket.take(bytes as u64, now);
        let delay = bucket.delay(now);
        drop(bucket);
        // A pause that is extended counts only with its extension.
        let counted = resume_at.map_or(Duration::ZERO, |at| at.saturating_sub(now));
        *resume_at = (!delay.is_zero()).then(|| now + delay);
        if let Some(binding) = self.0.as_ref().filter(|_| delay > counted) {
            quotas.count_pause(binding.key, delay - counted);
        }
        delay
    }

    /// What is left of the connection's pause; zero if it is not paused.
    #[inline]
    pub fn pause(&mut self, quotas: &ClientQuotas) -> Duration {
        let Some((bucket, Some(resume_at))) = self.limited(quotas) else {
            return Duration::ZERO;
        };
        let now = quotas.runtime.mono();
        *resume_at = (*resume_at).min(now + bucket.lock().delay(now));
        resume_at.saturating_sub(now)
    }

    /// The bucket by the current quotas, and the end of the pause.
    #[inline]
    fn limited(&mut self, quotas: &ClientQuotas) -> Option<(&SharedBucket, &mut Option<Duration>)> {
        let binding = self.0.as_deref_mut()?;
        let version = quotas.version()?;
        if binding.version != version {
            binding.bucket = quotas.bucket(Usage::Traffic(binding.key), binding.client(), version);
            binding.version = version;
        }
        Some((binding.bucket.as_ref()?, &mut binding.resume_at))
    }
}

impl Binding {
    fn client(&self) -> QuotaClient<'_> {
        QuotaClient {
            user: &self.user,
            client_id: &self.client_id,
        }
    }
}
