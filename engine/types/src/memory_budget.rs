//! The decisions about a broker's memory (ADR 54).
//!
//! ```text
//!  0                           1/2    5/8                      memory.limit
//!  |---- state --->  <-- buffers |------|----------------------------|
//!                      the buffers' floor  a failover, the process, single requests
//! ```
//! State and buffers share the first half, and caches shrink as it fills.

#[cfg(test)]
mod tests;

use crate::{FairUsage, LimitExceeded, MemoryKind, Principal};

/// The sizes that follow from `memory.limit`, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    /// `memory.limit`.
    pub limit: usize,
    /// For tests: what state may take, in place of half of `limit`.
    pub state_max: Option<usize>,
    /// For tests: what a cache or a small buffer may take.
    pub kind_max: Option<usize>,
}

/// What the two classes that cannot be dropped hold, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUse {
    /// All kinds of state.
    pub state: usize,
    /// All kinds of buffers.
    pub buffers: usize,
}

/// Why state grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// For a new entry, such as a group, a session or a topic.
    New,
    /// For the use of what exists: a connection, a member of a known group, a session's progress.
    /// It has a reserve, so that the clients of a user who has filled the memory keep working.
    Existing,
}

/// The limits of one decision about state, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateLimits {
    /// Up to here anyone may add state.
    pub limit: usize,
    /// The lowest total since stored state was last loaded.
    pub loaded: usize,
    /// See [`MemoryBudget::failover_state`].
    pub failover: usize,
}

impl MemoryBudget {
    /// The budget for a `memory.limit` of `limit` bytes.
    #[must_use]
    pub const fn new(limit: usize) -> Self {
        Self {
            limit,
            state_max: None,
            kind_max: None,
        }
    }

    /// What state may take on each of `broker_count` brokers. In a cluster, one broker can take over
    /// all coordinators of another, so each leaves room for as much again until one is down.
    #[must_use]
    pub fn state_limit(&self, broker_count: usize, is_one_down: bool) -> usize {
        let half = self.state_max.unwrap_or(self.limit / 2);
        match (broker_count, is_one_down) {
            (0 | 1, _) => half,
            (_, false) => half - half / 4,
            (_, true) => half + half / 4,
        }
    }

    /// What state may take on a broker that has taken over all of another's.
    #[must_use]
    pub fn failover_state(&self) -> usize {
        2 * self.state_limit(2, false)
    }

    /// `state_limit`, less what buffers hold above their floor, but at least half of it.
    #[must_use]
    pub fn state_limit_beside(&self, state_limit: usize, buffers: usize) -> usize {
        state_limit
            - buffers
                .saturating_sub(self.buffer_floor())
                .min(state_limit / 2)
    }

    /// What all buffers may take beside `state`.
    #[inline]
    #[must_use]
    pub fn buffers_max(&self, state: usize) -> usize {
        (self.limit / 2)
            .saturating_sub(state)
            .max(self.buffer_floor())
    }

    #[inline]
    fn buffer_floor(&self) -> usize {
        self.limit / 8
    }

    /// What one kind of buffer may take of `buffers_max` while the other kinds hold `others`: all
    /// that they leave, and at least as much as any of them (max-min fairness).
    #[must_use]
    pub fn buffer_share(buffers_max: usize, others: &mut [usize]) -> usize {
        others.sort_unstable();
        let (mut left, mut count) = (buffers_max, others.len() + 1);
        for held in others {
            if *held > left / count {
                break;
            }
            (left, count) = (left - *held, count - 1);
        }
        left / count
    }

    /// The most that `kind` holds however much memory is free. Caches are small, because the page
    /// cache needs the rest.
    #[inline]
    #[must_use]
    pub fn size_max(&self, kind: MemoryKind) -> usize {
        const MIB: usize = 1 << 20;
        let (per_mille, max) = match kind {
            // A load needs its chunk table and its sections in the cache at the same time.
            MemoryKind::TieredCache => return (self.limit / 100).clamp(4 * MIB, 44 * MIB),
            // Heartbeats queue behind these requests.
            MemoryKind::Forwarded => return (self.limit / 100).min(8 * MIB),
            // Further appends get an fsync of their segment, which is as fast at that size.
            MemoryKind::Journal => (5, 32 * MIB),
            MemoryKind::TailCache => (15, 64 * MIB),
            MemoryKind::BlockCache => (10, 64 * MIB),
            MemoryKind::CompressedCache => (3, 32 * MIB),
            MemoryKind::BufferCache => (5, 64 * MIB),
            MemoryKind::ReadCache => (5, 32 * MIB),
            MemoryKind::KeyIndexCache => (5, 48 * MIB),
            MemoryKind::FetchSessions => (5, usize::MAX),
            MemoryKind::MqttCache => (2, usize::MAX),
            MemoryKind::LoginCache => (5, usize::MAX),
            MemoryKind::TopicTree => (5, 16 * MIB),
            MemoryKind::MqttDisconnects => (1, 32 * MIB),
            MemoryKind::Retries => return self.limit / 500,
            MemoryKind::MqttPublishes | MemoryKind::MqttPresence => (1_000, usize::MAX),
            MemoryKind::FetchResponses | MemoryKind::Responses => {
                return self.kind_max.map_or(usize::MAX, |max| 4 * max);
            }
            _ => return usize::MAX,
        };
        (self.limit / 1_000 * per_mille)
            .min(max)
            .min(self.kind_max.unwrap_or(usize::MAX))
    }

    /// The current size of a cache of `bytes_max`. It falls to a quarter while state and buffers grow
    /// from three eighths of the limit to a half, so caches shrink before anything is rejected.
    #[inline]
    #[must_use]
    pub fn cache_size(&self, bytes_max: usize, used: MemoryUse) -> usize {
        let free = (self.limit / 2).saturating_sub(used.state + used.buffers);
        if free >= self.limit / 8 {
            return bytes_max;
        }
        bytes_max / 4 * (free / (self.limit / 32)).max(1)
    }
}

impl StateLimits {
    /// Decides whether `principal` may add `amount` to `usage`, which has all kinds of state. It holds
    /// `held_of_kind` of the kind that grows.
    ///
    /// ```text
    ///  |------ anyone ------|-- reserve --|---- headroom ----|-- reserve --|
    ///                     limit
    /// ```
    /// The first reserve is for [`Growth::Existing`] and the headroom for all but the largest holder.
    /// The last reserve is for the existing entries of those who have little of that kind.
    ///
    /// # Errors
    /// [`LimitExceeded`]; never for an `amount` of 0.
    pub fn admit(
        self,
        usage: &FairUsage,
        (principal, held_of_kind): (&Principal, usize),
        amount: usize,
        growth: Growth,
    ) -> Result<(), LimitExceeded> {
        let Self {
            limit,
            loaded,
            failover,
        } = self;
        let (reserve, headroom) = (limit / 16, limit / 8);
        // Each load can add another reserve, so that ends at three times the limit.
        let base = loaded.clamp(limit, limit.saturating_mul(3));
        let own_limit = match growth {
            Growth::New => limit,
            Growth::Existing if held_of_kind + amount <= reserve / 8 => {
                base + 2 * reserve + headroom
            }
            Growth::Existing => base + reserve,
        };
        if amount == 0 || usage.used().saturating_add(amount) <= own_limit {
            return Ok(());
        }
        let wanted = usage.held(principal).saturating_add(amount);
        // The room for a failover ends there. Its state stays when the failed broker returns, and `limit` falls.
        let start = base.min(failover.max(limit + limit / 2)) + reserve;
        match usage.largest() {
            Some((_, largest)) if largest > wanted => usage
                .admit_with_headroom(principal, amount, largest.max(start), headroom)
                .map_err(|exceeded| LimitExceeded { limit, ..exceeded }),
            _ => Err(usage.exceeded(principal, limit)),
        }
    }
}
