//! Remembers the decisions of the login hook for a time.

use std::ops::Range;
use std::time::Duration;

use highwater_metadata::acl::HookLogin;
use highwater_metadata::settings::LoginHookSettings;
use highwater_runtime::{LruCache, MemoryAccount};
use highwater_types::MemoryKind;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::Decision;

/// The memory of an entry without its principal: the key in two trees, and the value.
const ENTRY_BYTES: usize = 256;

/// A keyed digest of a request. A client cannot compute one, so a lookup's time reveals no key.
pub(super) type Key = [u8; 32];

/// Decisions with the times at which they were made and become stale, on the monotonic clock.
type Entries = LruCache<Key, (Decision, Range<Duration>)>;

/// The recent decisions. The settings are static, so none outlives them.
pub(super) struct DecisionCache {
    /// Random, and never stored or sent.
    secret: Vec<u8>,
    allowed: Entries,
    /// Separate, so that wrong passwords evict no allowed login.
    denied: Entries,
    allowed_for: Duration,
    denied_for: Duration,
    /// How long an allow counts while the service fails.
    outage_time: Duration,
}

impl DecisionCache {
    pub(super) fn new(
        secret: Vec<u8>,
        settings: &LoginHookSettings,
        memory: &MemoryAccount,
    ) -> Self {
        let entries = |eighths: usize| {
            let (bytes_max, gauge) = memory.cache(MemoryKind::LoginCache);
            LruCache::new(bytes_max / 8 * eighths).with_gauge(gauge)
        };
        Self {
            secret,
            allowed: entries(7),
            denied: entries(1),
            allowed_for: Duration::from_millis(settings.allow_cache_ms),
            denied_for: Duration::from_millis(settings.deny_cache_ms),
            outage_time: Duration::from_millis(settings.outage_cache_ms),
        }
    }

    /// Covers the bytes that the service gets, and therefore all that it can decide on.
    pub(super) fn key_of(&self, login: &HookLogin) -> Key {
        let mut mac =
            Hmac::<Sha256>::new_from_slice(&self.secret).expect("HMAC accepts a key of any length");
        mac.update(login.body.expose());
        mac.finalize().into_bytes().into()
    }

    pub(super) fn get(&self, key: Key, now: Duration) -> Option<Decision> {
        [&self.denied, &self.allowed]
            .into_iter()
            .find_map(|entries| entries.get(key).filter(|(_, valid)| now < valid.end))
            .map(|(decision, _)| decision)
    }

    /// The last decision, if that was an allow that counts while the service fails.
    pub(super) fn last_allow(&self, key: Key, now: Duration) -> Option<Decision> {
        let (decision, valid) = self.allowed.get(key)?;
        (decision != Decision::Deny && now < valid.start + self.outage_time).then_some(decision)
    }

    /// Adds a decision that was made at `now`.
    pub(super) fn insert(&self, key: Key, decision: &Decision, now: Duration) {
        if self.allowed.get(key).is_some() {
            self.allowed
                .insert(key, (Decision::Deny, now..now), ENTRY_BYTES);
        }
        let (entries, time, principal_len) = match decision {
            Decision::Deny => (&self.denied, self.denied_for, 0),
            Decision::Allow {
                principal,
                expires_at,
            } => {
                // A Kafka client logs in again shortly before the expiry (KIP-368). It then needs a
                // new decision, and not the rest of this one.
                let half = expires_at.map_or(Duration::MAX, |end| end.saturating_sub(now) / 2);
                let principal_len = principal.as_deref().map_or(0, str::len);
                (&self.allowed, self.allowed_for.min(half), principal_len)
            }
        };
        if !time.is_zero() {
            let entry = (decision.clone(), now..now + time);
            entries.insert(key, entry, ENTRY_BYTES + principal_len);
        }
    }
}
