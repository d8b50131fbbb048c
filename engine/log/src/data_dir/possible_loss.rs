//! The `doubted` file: partitions whose logs were truncated at corruption and may have lost
//! acknowledged records.
//!
//! The file is kept until the loss is reported to the controller, because the next startup would no
//! longer find the corruption.
//!
//! ```text
//! "HWDB" | version u8 (1) | (topic_id [16] | partition u32)* | crc u32
//! ```

use std::collections::BTreeSet;
use std::sync::MutexGuard;

use bytes::{BufMut, Bytes};
use highwater_runtime::{Disk, DiskError, Runtime};
use highwater_types::TopicId;

use super::{DataDir, remove_durably};
use crate::coding::{self, Opened, Take};

const FILE: &str = "doubted";
const MAGIC: [u8; 4] = *b"HWDB";
const VERSION: u8 = 1;

pub(super) type Doubts = BTreeSet<(TopicId, u32)>;

impl<R: Runtime> DataDir<R> {
    /// Records that this partition's log was truncated at corruption. The controller must learn of
    /// this before the replica counts as a member of the ISR or ELR.
    pub async fn doubt(&self, topic: TopicId, partition: u32) {
        let content = {
            let mut doubts = self.lock_doubts();
            doubts.insert((topic, partition));
            encode(&doubts)
        };
        // If the write fails, this run still has the entry in memory, but the next run may not.
        let _ = self.disk.publish(FILE, content).await;
    }

    /// The partitions that may have lost acknowledged records, found at this or an earlier startup.
    #[must_use]
    pub fn doubts(&self) -> BTreeSet<(TopicId, u32)> {
        self.lock_doubts().clone()
    }

    /// Durably clears all recorded losses. Call it once they are reported to the controller, or
    /// when no other replica could have the records.
    ///
    /// # Errors
    /// An I/O error. Retry before a replica catches up: otherwise a later startup may report the
    /// loss again when this replica is the only one in the ISR or ELR.
    pub async fn forget_doubts(&self) -> Result<(), DiskError> {
        if !self.lock_doubts().is_empty() {
            remove_durably(&self.disk, FILE).await?;
            self.lock_doubts().clear();
        }
        Ok(())
    }

    fn lock_doubts(&self) -> MutexGuard<'_, Doubts> {
        self.doubts.lock().expect("no panic holds this lock")
    }
}

/// Loads the entries of earlier runs. Returns an empty set if the file is unreadable.
pub(super) fn load<D: Disk>(disk: &D) -> Doubts {
    disk.read(FILE)
        .map_or_else(|_| Doubts::new(), |content| decode(&content))
}

fn encode(doubts: &Doubts) -> Bytes {
    let mut out = coding::begin(MAGIC, VERSION);
    for (topic, partition) in doubts {
        out.put_slice(&topic.0);
        out.put_u32(*partition);
    }
    coding::finish(out)
}

fn decode(content: &[u8]) -> Doubts {
    let Opened::Body(body) = coding::open(MAGIC, VERSION, content) else {
        return Doubts::new();
    };
    let (mut take, mut doubts) = (Take(body), Doubts::new());
    while let (Some(topic), Some(partition)) = (take.bytes(16), take.u32()) {
        doubts.insert((TopicId(topic.try_into().expect("16 bytes")), partition));
    }
    doubts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_round_trip_and_a_corrupt_file_decodes_as_empty() {
        let doubts = Doubts::from([(TopicId([1; 16]), 3), (TopicId([2; 16]), 0)]);
        let content = encode(&doubts);
        assert_eq!(decode(&content), doubts);
        for len in 0..content.len() {
            assert_eq!(decode(&content[..len]), Doubts::new(), "{len} bytes");
        }
    }
}
