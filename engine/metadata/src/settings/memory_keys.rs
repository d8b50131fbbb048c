//! `memory.limit` and the thread count. `memory_budget.rs` derives their defaults.

use highwater_types::MemoryBudget;

use super::key::{Key, key, long};
use super::kind::Kind;
use super::layers::Layers;
use super::memory_budget::{LIMIT, LIMIT_MIN, THREADS};

const TESTING_STATE: &str = "testing.memory.state.bytes";
const TESTING_KIND: &str = "testing.memory.kind.bytes";
/// The test kit sets this key, so that a test can step through days of retention.
pub const TESTING_STEPS_ARE_UPTIME: &str = "testing.clock.steps.are.uptime";

#[rustfmt::skip]
pub(super) static BROKER: &[Key] = &[
    key(LIMIT, long(LIMIT_MIN.cast_signed()), None, "How much memory the broker may use, in bytes. The operating system's page cache does not count. Half of it is for the state and the buffers of clients. The default is three quarters of the container's memory limit, or half of the machine's memory if that is less.").at_start(),
    key(THREADS, Kind::Int { min: 1, max: 1_024 }, None, "The number of threads that serve clients. By default, one for each core within the CPU quota, and at most one for each 32 MiB of `memory.limit`.").at_start(),
    key("http.max.connections", Kind::Int { min: 16, max: 768 }, Some("256"), "The maximum number of HTTP connections, of which a quarter may have an API request in progress. A low file descriptor limit reduces it.").at_start(),
];

/// The keys that let tests reach the limits with little data, or in little time. They are accepted, but neither
/// described nor suggested.
#[rustfmt::skip]
pub(super) static TESTING: &[Key] = &[
    key(TESTING_STATE, long(1 << 10), None, "What state may take, in place of half of `memory.limit`.").at_start(),
    key(TESTING_KIND, long(1 << 16), None, "What the caches, the journal's buffer, and uncommitted MQTT publishes and presence records may each take. Responses may take four times as much.").at_start(),
    key(TESTING_STEPS_ARE_UPTIME, Kind::Bool, None, "Whether the time that a step of the clock skips counts for `retention.ms` of the records with a producer's timestamp.").at_start(),
];

/// The sizes of single parts of the memory, which `memory.limit` has replaced. Older metadata can
/// have values for some of them, which are ignored.
pub(crate) fn is_replaced_by_memory_limit(name: &str) -> bool {
    const NAMES: &str = "group.coordinator.max.bytes group.coordinator.offsets.max.bytes
        mqtt.max.filter.levels mqtt.max.session.bytes mqtt.max.shared.groups
        producer.retry.max.entries producer.state.max.entries queued.max.response.bytes
        socket.request.max.elements transaction.coordinator.max.bytes";
    name.starts_with("memory.") && name.ends_with(".bytes") && name.matches('.').count() > 1
        || NAMES.split_whitespace().any(|replaced| replaced == name)
}

/// The memory limit and the thread count. They are fixed at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemorySettings {
    /// `memory.limit`.
    pub budget: MemoryBudget,
    /// The bytes that the container, or else the machine, has for this broker.
    pub available: u64,
    /// `num.threads`.
    pub threads: usize,
    /// `http.max.connections`.
    pub http_connections: usize,
}

impl Layers<'_> {
    /// The effective memory settings.
    #[must_use]
    pub fn memory_settings(&self) -> MemorySettings {
        let size = |name| usize::try_from(self.number(name)).unwrap_or(usize::MAX);
        let testing = |name| self.statics.value(name)?.parse().ok();
        let machine = self.statics.machine();
        MemorySettings {
            budget: MemoryBudget {
                // Sums of a few sizes must not overflow.
                limit: size(LIMIT).min(usize::MAX / 16),
                state_max: testing(TESTING_STATE),
                kind_max: testing(TESTING_KIND),
            },
            available: machine
                .memory
                .min(machine.container_memory.unwrap_or(u64::MAX)),
            threads: size(THREADS),
            http_connections: size("http.max.connections"),
        }
    }
}
