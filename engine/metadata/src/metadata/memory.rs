//! Charges the metadata to the memory account. The controller adds what it admits, and every broker
//! counts again after a change.

use std::sync::atomic::{AtomicU64, Ordering};

use highwater_runtime::{LimitMonitor, Table};
use highwater_types::{LimitExceeded, MemoryKind};

use super::Metadata;
use crate::state::MetadataGrowth;

/// The metadata's part of the account.
pub(super) struct MetadataMemory {
    table: Table,
    monitor: LimitMonitor,
    /// The [`Metadata::version`] of the last count; `u64::MAX` if there was a charge since.
    counted_version: AtomicU64,
}

impl MetadataMemory {
    pub(super) fn new(monitor: LimitMonitor) -> Self {
        Self {
            table: Table::new(MemoryKind::Metadata, &monitor),
            monitor,
            counted_version: AtomicU64::new(u64::MAX),
        }
    }

    /// Charges all `growths` of one commit, or none.
    pub(super) fn charge(&self, growths: &[MetadataGrowth]) -> Result<(), Box<LimitExceeded>> {
        for (index, growth) in growths.iter().enumerate() {
            let MetadataGrowth {
                owner,
                bytes,
                growth,
            } = growth;
            if let Err(exceeded) = self.table.admit(owner, *bytes, *growth) {
                for charged in &growths[..index] {
                    self.table.sub(&charged.owner, charged.bytes);
                }
                self.monitor.report(&exceeded);
                return Err(Box::new(exceeded));
            }
            self.table.add(owner, *bytes);
            self.counted_version.store(u64::MAX, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl Metadata {
    /// Counts the memory of the metadata if that has changed, and sets the account's limit for the
    /// brokers that are up. Call it about every second.
    pub fn count_memory(&self) {
        let (memory, version) = (&self.shared.memory, self.version());
        if memory.counted_version.swap(version, Ordering::Relaxed) == version {
            return;
        }
        let state = self.shared.state_machine.lock().latest();
        let usage = state.memory_usage(self.broker());
        // No commit is being charged under this lock.
        let lock = self.shared.state_machine.lock();
        memory.table.replace_all(&usage);
        drop(lock);
        let is_any_broker_down = state
            .brokers()
            .any(|broker| broker.fenced || broker.leaving);
        let account = memory.table.account();
        let limit = account
            .budget()
            .state_limit(state.brokers().count(), is_any_broker_down);
        account.set_state_limit(limit);
    }
}
