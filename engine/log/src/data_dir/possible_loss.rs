//! The `possible-loss` file: partitions whose logs were truncated at corruption and may have lost
//! acknowledged records.
//!
//! The file is kept until the loss is reported to the controller, because the next startup would no
//! longer find the corruption.
//!
//! ```text
//! "HWPL" | version u8 (1) | (topic_id [16] | partition u32)* | crc u32
//! ```

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes};
use highwater_codec::Input;
use highwater_runtime::{Disk, DiskError};
use highwater_types::{TopicId, TopicIdPartition};

use super::{DataDir, remove_durably};
use crate::RecoveryReport;
use crate::coding::{self, Opened};

const FILE: &str = "possible-loss";
const MAGIC: [u8; 4] = *b"HWPL";
const VERSION: u8 = 1;

pub(super) type PossibleLosses = BTreeSet<TopicIdPartition>;

impl DataDir {
    /// Whether a log with this `recovery` may have lost fsynced records: the corruption was not
    /// caused by a power loss, or the checkpoint does not show how far the log was synced.
    #[must_use]
    pub fn is_possible_loss(&self, recovery: &RecoveryReport) -> bool {
        let is_corrupt = recovery.truncated_at.is_some() || recovery.truncated_segments > 0;
        recovery.truncated_bytes > 0 && self.checkpoint_was_corrupt()
            || is_corrupt && self.same_boot()
            || recovery.missing.is_some()
    }

    /// Records that this partition's log was truncated at corruption. The controller must learn of
    /// this before the replica counts as a member of the ISR or ELR.
    pub async fn record_possible_loss(&self, topic: TopicId, partition: u32) {
        let content = {
            let mut losses = self.possible_losses.lock();
            losses.insert(TopicIdPartition::new(topic, partition));
            encode(&losses)
        };
        // If the write fails, this run still has the entry in memory, but the next run may not.
        let _ = self.disk.publish(FILE, content).await;
    }

    /// Counts this partition among the possible losses if the journal is corrupt. The journal itself
    /// remembers that until [`DataDir::clear_possible_losses`], which needs no free space.
    pub fn record_journal_loss(&self, partition: TopicIdPartition) {
        if self.journal.is_corrupt() {
            self.possible_losses.lock().insert(partition);
        }
    }

    /// The partitions that may have lost acknowledged records, found at this or an earlier startup.
    #[must_use]
    pub fn possible_losses(&self) -> BTreeSet<TopicIdPartition> {
        self.possible_losses.lock().clone()
    }

    /// Durably clears all recorded losses. Call it once they are reported to the controller, or
    /// when no other replica could have the records.
    ///
    /// # Errors
    /// An I/O error. Retry before a replica catches up: otherwise a later startup may report the
    /// loss again when this replica is the only one in the ISR or ELR.
    pub async fn clear_possible_losses(&self) -> Result<(), DiskError> {
        if !self.possible_losses.lock().is_empty() {
            remove_durably(&self.disk, FILE).await?;
            self.possible_losses.lock().clear();
        }
        self.journal.clear_corrupt().await
    }
}

/// Loads the entries of earlier runs. Returns an empty set if the file is unreadable.
pub(super) fn load(disk: &Disk) -> Result<PossibleLosses, DiskError> {
    let content = disk.read(FILE).unwrap_or_default();
    coding::check_version(MAGIC, VERSION, FILE, &content)?;
    Ok(decode(&content))
}

pub(super) fn encode(losses: &PossibleLosses) -> Bytes {
    let mut out = coding::begin(MAGIC, VERSION);
    for TopicIdPartition { topic, partition } in losses {
        out.put_slice(&topic.0);
        out.put_u32(*partition);
    }
    coding::finish(out)
}

pub(super) fn decode(content: &[u8]) -> PossibleLosses {
    let Opened::Body(body) = coding::open(MAGIC, VERSION, content) else {
        return PossibleLosses::new();
    };
    let mut input = Input::new(body);
    let mut losses = PossibleLosses::new();
    while let (Ok(topic), Ok(partition)) = (input.array(), input.u32()) {
        losses.insert(TopicIdPartition::new(TopicId(topic), partition));
    }
    losses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_round_trip_and_a_corrupt_file_decodes_as_empty() {
        let losses = PossibleLosses::from([
            TopicIdPartition::new(TopicId([1; 16]), 3),
            TopicIdPartition::new(TopicId([2; 16]), 0),
        ]);
        let content = encode(&losses);
        assert_eq!(decode(&content), losses);
        for len in 0..content.len() {
            assert_eq!(
                decode(&content[..len]),
                PossibleLosses::new(),
                "{len} bytes"
            );
        }
    }
}
