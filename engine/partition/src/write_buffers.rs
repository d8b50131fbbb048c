//! Writes the buffered appends of all partitions to their files, once gathering more gains nothing.
//!
//! The journal has made them durable, so this is not urgent. It frees memory, and lets other
//! processes read the files.

use std::sync::{Arc, Weak};

use highwater_log::AppendError;
use highwater_runtime::Lock;
use highwater_runtime::task::yield_now;

use crate::Partition;
use crate::replica_state::ReplicaState;

/// The partitions whose files may lack committed bytes.
#[derive(Default)]
pub(crate) struct WriteBuffers(Lock<Vec<Weak<Partition>>>);

impl WriteBuffers {
    /// Lists the partition of `state` if its file lacks bytes.
    pub(crate) fn watch(&self, state: &mut ReplicaState) {
        if !state.sync.is_buffer_watched && state.log.has_unwritten() {
            state.sync.is_buffer_watched = true;
            self.0.lock().push(Weak::clone(&state.owner));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Flushes the listed partitions. Those that find the disk full stay listed.
    pub(crate) async fn flush(&self) {
        let listed = std::mem::take(&mut *self.0.lock());
        for partition in listed.iter().filter_map(Weak::upgrade) {
            self.flush_one(&partition);
            yield_now().await;
        }
    }

    fn flush_one(&self, partition: &Arc<Partition>) {
        let state = &mut *partition.lock();
        state.sync.is_buffer_watched = false;
        // The journal restores the bytes of an offline partition.
        if !state.lifecycle.is_online() {
            return;
        }
        if !state.flush_write_buffer() {
            self.watch(state);
        } else if state.log.has_unsynced_structure() {
            // An fsync may have waited for the space.
            state.start_sync();
        }
    }
}

impl ReplicaState {
    /// Returns whether the file has all appended bytes now.
    pub(crate) fn flush_write_buffer(&mut self) -> bool {
        match self.log.flush() {
            Ok(()) => return true,
            Err(AppendError::Failed(failure)) => self.on_disk_failure(failure),
            Err(_) => self.runtime.mark("partition.buffer-awaits-space"),
        }
        false
    }
}
