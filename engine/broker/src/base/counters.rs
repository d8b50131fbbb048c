//! What the core of a broker counts for metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_metadata::settings::{Listener, Protocol};
use highwater_partition::PartitionCounters;
use highwater_runtime::Lock;
use highwater_runtime::metrics::Counter;

/// The counters of a broker's core, since its start. None is written per client request.
#[derive(Debug, Default)]
pub struct BrokerCounters {
    /// Those of the partitions.
    pub partitions: Arc<PartitionCounters>,
    /// Those of the log cleaner.
    pub cleaner: CleanerCounters,
    /// Those of the packer.
    pub packer: PackerCounters,
    /// Those of the scrubber.
    pub scrub: ScrubCounters,
    /// Those of the key index.
    pub key_index: KeyIndexCounters,
    /// The bytes of records that front ends have read from leaders, for lack of a local replica.
    pub leader_read_bytes: Counter,
    /// How long opening and recovering the logs took at startup, in microseconds.
    pub recovery_us: Counter,
    /// The bytes of torn writes that this recovery truncated.
    pub recovery_truncated_bytes: Counter,
    listeners: Lock<BTreeMap<Arc<str>, Arc<ListenerCounters>>>,
}

/// The work of the log cleaner.
#[derive(Debug, Default)]
pub struct CleanerCounters {
    /// Completed passes.
    pub passes: Counter,
    /// Failed passes.
    pub failures: Counter,
    /// The size of the segments that completed passes have read.
    pub read_bytes: Counter,
    /// The size of those segments afterwards.
    pub written_bytes: Counter,
    /// The duration of the completed passes, in microseconds.
    pub busy_us: Counter,
}

/// The progress of the scrubber.
#[derive(Debug, Default)]
pub struct ScrubCounters {
    /// The unpacked size of the segments that the current round has yet to verify.
    pub remaining_bytes: Counter,
    /// When the last complete round ended, in seconds since the Unix epoch; 0 if none has.
    pub ended_s: Counter,
}

/// The work of the packer.
#[derive(Debug, Default)]
pub struct PackerCounters {
    /// The plain size of the segments that were packed.
    pub read_bytes: Counter,
    /// The size of their packed files.
    pub written_bytes: Counter,
    /// Attempts that ended with corruption or an I/O error.
    pub failures: Counter,
}

/// The size and the work of the key index.
#[derive(Debug, Default)]
pub struct KeyIndexCounters {
    /// The size of the key index files.
    pub stored_bytes: Counter,
    /// The size of the batches whose keys were indexed.
    pub indexed_bytes: Counter,
    /// The size of the key index files that were written, including merges.
    pub written_bytes: Counter,
    /// Searches of key index files.
    pub lookups: Counter,
    /// The size of the batches that readers scanned because no key index file covered them.
    pub scanned_bytes: Counter,
    /// Key index files that were corrupt, or could not be read or written. They are rebuilt.
    pub failures: Counter,
}

/// The connections of one listener.
#[derive(Debug)]
pub struct ListenerCounters {
    /// The listener's name.
    pub name: Arc<str>,
    /// The protocol that it serves.
    pub protocol: Protocol,
    /// Open connections.
    pub open: Counter,
    /// Connections that were admitted.
    pub accepted: Counter,
    /// Connections that were closed at once because of a connection limit.
    pub rejected: Counter,
    /// Admitted connections that ended before their TLS handshake was complete.
    pub failed_handshakes: Counter,
}

impl BrokerCounters {
    /// The counters of the listeners that are served, ordered by name.
    pub fn listeners(&self) -> Vec<Arc<ListenerCounters>> {
        let listeners = self.listeners.lock();
        listeners.values().cloned().collect()
    }

    /// The counters of `listener`, which all cores share.
    pub(crate) fn of_listener(&self, listener: &Listener) -> Arc<ListenerCounters> {
        let mut listeners = self.listeners.lock();
        let entry = listeners.entry(Arc::clone(&listener.name));
        Arc::clone(entry.or_insert_with(|| {
            Arc::new(ListenerCounters {
                name: Arc::clone(&listener.name),
                protocol: listener.protocol,
                open: Counter::default(),
                accepted: Counter::default(),
                rejected: Counter::default(),
                failed_handshakes: Counter::default(),
            })
        }))
    }
}
