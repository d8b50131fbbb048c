//! `doubted`: partitions whose logs were cut at damage, and may lack acknowledged records. The file
//! stays until the controller knows of them: the next start finds no damage any more.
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
    /// The log of this partition was cut at damage: the controller must know before this broker
    /// counts as complete.
    pub async fn doubt(&self, topic: TopicId, partition: u32) {
        let content = {
            let mut doubts = self.lock_doubts();
            doubts.insert((topic, partition));
            encode(&doubts)
        };
        // If the file cannot be written, this run still knows, but the next one may not.
        let _ = self.disk.publish(FILE, content).await;
    }

    /// The partitions that may lack acknowledged records, as this start or an earlier one found.
    #[must_use]
    pub fn doubts(&self) -> BTreeSet<(TopicId, u32)> {
        self.lock_doubts().clone()
    }

    /// Durably forgets all doubts: the controller knows of them, or no other replica could have the
    /// records.
    ///
    /// # Errors
    /// The disk refuses. Try again before a replica catches up: otherwise a later start may report
    /// it again, when it is the only complete one.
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

/// What earlier starts found; none when the file cannot be read.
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
    fn doubts_come_back_as_they_were_and_damage_is_none() {
        let doubts = Doubts::from([(TopicId([1; 16]), 3), (TopicId([2; 16]), 0)]);
        let content = encode(&doubts);
        assert_eq!(decode(&content), doubts);
        for len in 0..content.len() {
            assert_eq!(decode(&content[..len]), Doubts::new(), "{len} bytes");
        }
    }
}
