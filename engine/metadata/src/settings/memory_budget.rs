//! The table from which every pool, cache and table gets its default size (ADR 39).
//!
//! The parts add up to 60 % of `memory.limit`, or 75 % with their headroom. The rest is for the
//! process, its connections, and the request that each thread is handling.

use super::key::Key;
use super::kind::Kind;
use super::layers::Layers;

pub(super) const LIMIT: &str = "memory.limit";
pub(super) const THREADS: &str = "num.threads";

/// Below it, the pools are smaller than one request of a client with default settings.
pub(super) const LIMIT_MIN: u64 = 64 << 20;

/// What one thread needs for its buffers and for one ordinary request.
const THREAD_BYTES: u64 = 32 << 20;

/// The parts of the limit. If the key of a setting has a default, the derived one is at most that.
static PARTS: [(MemoryUse, &[Part]); 3] = [
    (MemoryUse::Buffers, BUFFERS),
    (MemoryUse::State, STATE),
    (MemoryUse::Caches, CACHES),
];

static BUFFERS: &[Part] = &[
    part("queued.max.request.bytes", 80),
    part("queued.max.response.bytes", 80),
    part("memory.forwarded.bytes", 10),
    part("memory.http.bytes", 5),
    part("memory.logins.bytes", 3),
    part("memory.audit.bytes", 5),
    part("memory.journal.bytes", 5),
    part("log.cleaner.dedupe.buffer.size", 10),
    part("mqtt.max.queued.bytes", 25).per(THREADS),
    part("memory.mqtt.publish.bytes", 10).per(THREADS),
];

static STATE: &[Part] = &[
    part("group.coordinator.max.bytes", 20),
    part("group.coordinator.offsets.max.bytes", 45),
    part("transaction.coordinator.max.bytes", 25),
    part("producer.state.max.entries", 45).entries_of(700),
    part("memory.share.groups.bytes", 15),
    part("mqtt.max.session.bytes", 100),
    part("mqtt.max.filter.levels", 18).entries_of(300),
    part("mqtt.max.shared.groups", 15).entries_of(8 << 10),
    part("memory.mqtt.retained.bytes", 25),
];

static CACHES: &[Part] = &[
    part("memory.mqtt.cache.bytes", 2).per(THREADS),
    part("memory.tail.cache.bytes", 15),
    part("memory.fetch.sessions.bytes", 5),
    part("memory.block.cache.bytes", 10),
    part("producer.retry.max.entries", 2).entries_of(400),
    part("memory.buffer.cache.bytes", 5),
    part("memory.compressed.cache.bytes", 5),
    part("memory.key.index.cache.bytes", 5),
    part("memory.read.cache.bytes", 5),
    part("memory.tiered.cache.bytes", 10),
];

/// The largest single items. They pass even if their pool is smaller, so they must fit into the rest.
static ITEMS: &[Part] = &[
    part("socket.request.max.bytes", 150),
    part("socket.request.max.elements", 300).entries_of(512),
    part("mqtt.max.packet.bytes", 70),
    part("mqtt.max.shared.member.bytes", 20),
    part("inflated.batch.bytes.max", 130).per(THREADS),
];

/// A setting whose default is a part of `memory.limit`.
struct Part {
    setting: &'static str,
    per_mille: u64,
    /// The bytes of one unit of the setting.
    unit: u64,
    /// The setting that says how many instances of this size a broker has.
    instances: Option<&'static str>,
}

const fn part(setting: &'static str, per_mille: u64) -> Part {
    Part {
        setting,
        per_mille,
        unit: 1,
        instances: None,
    }
}

impl Part {
    const fn per(mut self, instances: &'static str) -> Self {
        self.instances = Some(instances);
        self
    }

    const fn entries_of(mut self, bytes: u64) -> Self {
        self.unit = bytes;
        self
    }

    fn of(key: &Key) -> Option<&'static Self> {
        PARTS
            .iter()
            .flat_map(|it| it.1)
            .chain(ITEMS)
            .find(|it| it.setting == key.name)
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

/// What a part of `memory.limit` holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryUse {
    /// Work in progress. When it is full, clients wait.
    Buffers,
    /// What clients have created. When it is full, new entries are rejected.
    State,
    /// What can be read or allocated again.
    Caches,
}

/// The effective size of one part of `memory.limit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryPart {
    /// The setting that overrides it.
    pub setting: &'static str,
    /// What it holds.
    pub kind: MemoryUse,
    /// The bytes of all its instances in one broker.
    pub bytes: u64,
    /// The bytes of one unit of the setting.
    pub unit: u64,
}

impl Layers<'_> {
    /// The parts of `memory.limit`, with their overrides.
    #[must_use]
    pub fn memory_parts(&self) -> Vec<MemoryPart> {
        let effective = |kind, part: &Part| MemoryPart {
            setting: part.setting,
            kind,
            bytes: self.size(part.setting).saturating_mul(self.divisor(part)),
            unit: part.unit,
        };
        PARTS
            .iter()
            .flat_map(|(kind, parts)| parts.iter().map(move |it| effective(*kind, it)))
            .collect()
    }

    /// The value of a setting in the table. Where Kafka takes -1 or 0 for no limit, the default applies.
    pub(super) fn size(&self, name: &'static str) -> u64 {
        let min = u64::from(name == "queued.max.request.bytes");
        let mut values = self.chain_of(name).into_iter();
        let size = values.find_map(|it| it.value.parse().ok().filter(|it| *it >= min));
        size.expect("the default is positive")
    }

    /// The default of `key`, if it depends on the machine or on `memory.limit`.
    pub(super) fn derived_default(&self, key: &Key) -> Option<u64> {
        let machine = self.statics.machine();
        let wanted = match key.name {
            // The page cache needs the rest, and other programs share a machine.
            LIMIT => {
                let container = machine.container_memory.map_or(u64::MAX, |it| it / 4 * 3);
                container.min(machine.memory / 2) >> 20 << 20
            }
            THREADS => machine.cores.min(self.size(LIMIT) / THREAD_BYTES),
            _ => {
                let part = Part::of(key)?;
                self.size(LIMIT) / 1_000 * part.per_mille / self.divisor(part)
            }
        };
        let (Kind::Int { min, max } | Kind::Long { min, max }) = key.kind else {
            panic!("{} is not a number", key.name);
        };
        let max = key.default.and_then(|it| it.parse().ok()).unwrap_or(max);
        Some(wanted.clamp(min.max(1).cast_unsigned(), max.cast_unsigned()))
    }

    fn divisor(&self, part: &Part) -> u64 {
        part.unit * part.instances.map_or(1, |it| self.size(it))
    }
}

impl Key {
    /// How the default follows from `memory.limit`, if it does.
    #[must_use]
    pub fn default_formula(&self) -> Option<String> {
        let part = Part::of(self)?;
        let terms = [
            Some(format!("{} % of `{LIMIT}`", part.per_mille as f64 / 10.0)),
            (part.unit > 1).then(|| format!(" ÷ {} bytes", part.unit)),
            part.instances.map(|it| format!(" ÷ `{it}`")),
            self.default.map(|it| format!(", at most `{it}`")),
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
            container_memory: container_mib.map(|it| it << 20),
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
            assert_eq!((memory.limit >> 20, memory.threads), (limit_mib, threads));
        }
    }

    #[test]
    fn the_parts_leave_a_third_of_any_limit() {
        for limit in [LIMIT_MIN, 256 << 20, 12 << 30, 1 << 40] {
            let settings = on(None, &[(LIMIT, &limit.to_string())]);
            let parts = Layers::of_statics(&settings).memory_parts();
            let total: u64 = parts.iter().map(|it| it.bytes).sum();
            assert!(
                (limit / 5 * 2..=limit / 3 * 2).contains(&total),
                "{total} of {limit}"
            );
        }
    }

    #[test]
    fn a_setting_overrides_its_part() {
        for (value, bytes) in [("5000", 5_000), ("-1", 80_000_000)] {
            let settings = on(
                None,
                &[(LIMIT, "1000000000"), ("queued.max.request.bytes", value)],
            );
            let effective = Layers::of_statics(&settings).broker_settings();
            assert_eq!(effective.queued_request_bytes_max, bytes);
        }
    }
}
