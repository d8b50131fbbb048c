//! How much the copies of unread messages may take.

use highwater_broker::Broker;
use highwater_metadata::settings::UNREAD_SETTING;
use highwater_runtime::WriteClass;
use highwater_types::{BrokerId, TopicIdPartition, majority_limit, plant};

/// By default, the sessions may hold the volume divided by this.
const VOLUME_DIVISOR: u64 = 8;
/// On a volume that other data fills, they may still hold their default divided by this.
const FULL_VOLUME_DIVISOR: u64 = 16;
/// The index may take `memory.limit` divided by this.
const MEMORY_DIVISOR: usize = 16;

/// The limits, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Above this, the largest session ends.
    pub(super) sessions: u64,
    /// The bridges may hold this in addition. The rest of their backlog stays in the log.
    pub(super) bridges: u64,
    pub(super) memory_len: usize,
}

/// What the copies take, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) sessions: u64,
    pub(super) bridges: u64,
    pub(super) memory_len: usize,
}

impl Limits {
    /// The limits of the majority of the replicas of `queued`, so that one broker with a small volume or a
    /// wrong setting ends no session. May cost a system call.
    pub(super) fn of(broker: &Broker, queued: TopicIdPartition, usage: Usage) -> Self {
        let (me, state) = (broker.metadata().broker(), broker.metadata().state());
        let volume = broker.disk_space().volume();
        let limit_of = |id: &BrokerId| {
            let registered = || state.deletion_inputs(*id)?.volume_bytes;
            let total_bytes = if *id == me {
                volume.total_bytes
            } else {
                registered()
            };
            let default = total_bytes.map(|bytes| bytes / VOLUME_DIVISOR);
            state
                .size_setting(*id, UNREAD_SETTING)
                .or(default)
                .unwrap_or(u64::MAX)
        };
        let replicas = state
            .partition_by_id(queued)
            .into_iter()
            .flat_map(|it| &it.replicas);
        let share = majority_limit(replicas.map(limit_of)).unwrap_or(u64::MAX);
        let mut sessions = share;
        if share < u64::MAX
            && limit_of(&me) >= share
            && state.size_setting(me, UNREAD_SETTING).is_none()
        {
            let reserved = volume.reserved_bytes(WriteClass::Optional);
            let available = volume
                .free_bytes
                .saturating_add(usage.sessions)
                .saturating_sub(reserved);
            sessions = available.clamp(share / FULL_VOLUME_DIVISOR, share);
        }
        let default = volume
            .total_bytes
            .map_or(u64::MAX, |bytes| bytes / VOLUME_DIVISOR);
        Self {
            sessions,
            // The backlog in the log is what makes publishers wait before the volume is full.
            bridges: share.min(default),
            memory_len: broker.settings().memory.budget.limit / MEMORY_DIVISOR,
        }
    }

    /// How many bytes the sessions must give up for `usage` to fit.
    pub(super) fn excess(&self, usage: Usage) -> u64 {
        plant!("queue-is-unlimited" => return 0);
        let memory_excess = usage.memory_len.saturating_sub(self.memory_len) as u64;
        // No message takes more memory in the index than space in its block.
        usage
            .sessions
            .saturating_sub(self.sessions)
            .max(memory_excess)
    }

    /// Whether `usage` is within a quarter of the limits.
    pub(super) fn is_near(&self, usage: Usage) -> bool {
        usage.sessions > self.sessions / 4 * 3 || usage.memory_len > self.memory_len / 4 * 3
    }
}
