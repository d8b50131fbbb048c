//! The defaults that follow from the machine and from `memory.limit` (ADR 54).

use super::key::Key;
use super::kind::Kind;
use super::layers::Layers;

pub(super) const LIMIT: &str = "memory.limit";
pub(super) const THREADS: &str = "num.threads";

/// Below it, the pools are smaller than one request of a client with default settings.
pub(super) const LIMIT_MIN: u64 = 64 << 20;

/// What one thread needs for its buffers and for one ordinary request.
const THREAD_BYTES: u64 = 32 << 20;

/// The largest single items. They pass even if their buffer is smaller, so they must fit beside the
/// account. If the key of a setting has a default, the derived one is at most that.
static ITEMS: &[Item] = &[
    item("socket.request.max.bytes", 150),
    item("mqtt.max.packet.bytes", 70),
    item("mqtt.max.shared.member.bytes", 70),
    item("log.cleaner.dedupe.buffer.size", 10),
    Item {
        is_per_thread: true,
        ..item("inflated.batch.bytes.max", 130)
    },
];

/// A setting whose default is a fraction of `memory.limit`.
struct Item {
    setting: &'static str,
    per_mille: u64,
    is_per_thread: bool,
}

const fn item(setting: &'static str, per_mille: u64) -> Item {
    Item {
        setting,
        per_mille,
        is_per_thread: false,
    }
}

impl Item {
    fn of(key: &Key) -> Option<&'static Self> {
        ITEMS.iter().find(|item| item.setting == key.name)
    }
}

/// The resources that are available to one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine {
    /// The physical memory, in bytes.
    pub memory: u64,
    /// The memory limit of the container, in bytes.
    pub container_memory: Option<u64>,
    /// The number of cores within the CPU quota.
    pub cores: u64,
}

/// What simulations and offline tools assume, so that they behave the same everywhere.
impl Default for Machine {
    fn default() -> Self {
        Self {
            memory: 24 << 30,
            container_memory: None,
            cores: 2,
        }
    }
}

impl Layers<'_> {
    /// The default of `key`, if it depends on the machine or on `memory.limit`.
    pub(super) fn derived_default(&self, key: &Key) -> Option<u64> {
        let machine = self.statics.machine();
        let size = |name| self.number(name).cast_unsigned();
        let wanted = match key.name {
            // The page cache needs the rest, and other programs share a machine.
            LIMIT => {
                let container = machine
                    .container_memory
                    .map_or(u64::MAX, |bytes| bytes / 4 * 3);
                container.min(machine.memory / 2) >> 20 << 20
            }
            THREADS => machine.cores.min(size(LIMIT) / THREAD_BYTES),
            _ => {
                let item = Item::of(key)?;
                let count = if item.is_per_thread { size(THREADS) } else { 1 };
                size(LIMIT) / 1_000 * item.per_mille / count
            }
        };
        let (Kind::Int { min, max } | Kind::Long { min, max }) = key.kind else {
            panic!("{} is not a number", key.name);
        };
        let max = key
            .default
            .and_then(|default| default.parse().ok())
            .unwrap_or(max);
        Some(wanted.clamp(min.max(1).cast_unsigned(), max.cast_unsigned()))
    }
}

impl Key {
    /// How the default follows from `memory.limit`, if it does.
    #[must_use]
    pub fn default_formula(&self) -> Option<String> {
        if [LIMIT, THREADS].contains(&self.name) {
            return Some("automatic".to_owned());
        }
        let item = Item::of(self)?;
        let terms = [
            Some(format!("{} % of `{LIMIT}`", item.per_mille as f64 / 10.0)),
            item.is_per_thread.then(|| format!(" ÷ `{THREADS}`")),
            self.default.map(|default| format!(", at most `{default}`")),
        ];
        Some(terms.into_iter().flatten().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StaticSettings;

    fn on(container_mib: Option<u64>, pairs: &[(&str, &str)]) -> StaticSettings {
        let machine = Machine {
            memory: 8 << 30,
            container_memory: container_mib.map(|mib| mib << 20),
            cores: 16,
        };
        let settings = StaticSettings::default().on_machine(machine);
        settings.overridden_by(pairs.iter().copied()).unwrap()
    }

    #[test]
    fn the_limit_and_the_threads_follow_the_container_or_else_the_machine() {
        let cases = [
            (None, 4_096, 16),
            (Some(1 << 20), 4_096, 16),
            (Some(512), 384, 12),
            (Some(64), 64, 2),
        ];
        for (container_mib, limit_mib, threads) in cases {
            let memory = Layers::of_statics(&on(container_mib, &[])).memory_settings();
            assert_eq!(
                (memory.budget.limit >> 20, memory.threads),
                (limit_mib, threads)
            );
        }
    }

    #[test]
    fn kafkas_values_for_no_limit_leave_requests_to_the_account() {
        for (value, cap) in [("5000", 5_000), ("0", usize::MAX), ("-1", usize::MAX)] {
            let settings = on(None, &[("queued.max.request.bytes", value)]);
            let effective = Layers::of_statics(&settings).broker_settings();
            assert_eq!(effective.queued_request_bytes_max, cap);
        }
    }
}
