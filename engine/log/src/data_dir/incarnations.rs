//! `starts`: the starts of this broker of which its cluster may have registered the last one.
//!
//! An old copy of the folder, put back after a clean stop, looks as if nothing was lost. But the
//! controller knows a later start than any that it names. Each start adds itself before it registers
//! and takes the others out once it is registered, so no other folder is taken for an old copy.
//!
//! ```text
//! "HWST" | version u8 (1) | incarnation u64* | crc u32
//! ```

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use highwater_runtime::{Disk, DiskError, Runtime};

use super::{DataDir, remove_durably};
use crate::coding::{self, Opened, Take};

const FILE: &str = "starts";
const MAGIC: [u8; 4] = *b"HWST";
const VERSION: u8 = 1;

/// How many starts are kept. Only one that registered and died before it knew can be missing, and
/// so many starts without any registration must follow it.
const STARTS_MAX: usize = 64;

impl<R: Runtime> DataDir<R> {
    /// The starts that the folder named when it was opened. Empty: nothing is known of them.
    #[must_use]
    pub fn starts(&self) -> &[u64] {
        &self.starts
    }

    /// Durably adds the start `incarnation`, which is about to register. Where that cannot be done
    /// the file is durably removed: without it no folder is taken for old.
    ///
    /// # Errors
    /// The disk refuses both. Do not register: the next start might find a file that lacks this
    /// one, and be taken for an old copy. Try again.
    pub async fn begin_start(&self, incarnation: u64) -> Result<(), DiskError> {
        if self.created {
            return Ok(());
        }
        // If no start is known, the registered one would be missing. The file may be there all the
        // same: it could not be read, or its removal is not durable yet.
        if !self.starts.is_empty() {
            let mut starts = self.starts.to_vec();
            if starts.len() >= STARTS_MAX {
                // The first one was registered for certain.
                starts.remove(1);
            }
            starts.push(incarnation);
            if self.disk.publish(FILE, encode(&starts)).await.is_ok() {
                return Ok(());
            }
        }
        remove_durably(&self.disk, FILE).await
    }

    /// Notes that the start `incarnation`, which was begun, is registered.
    pub async fn end_start(&self, incarnation: u64) {
        // If this fails, the file stays as it was begun: it names this start too, or is missing.
        let _ = self.disk.publish(FILE, encode(&[incarnation])).await;
    }
}

/// Reads the file; nothing is known without it, or if it is damaged.
pub(super) fn load<D: Disk>(disk: &D) -> Arc<[u64]> {
    let content = disk.read(FILE).unwrap_or_default();
    decode(&content).into()
}

fn encode(starts: &[u64]) -> Bytes {
    let mut out = coding::begin(MAGIC, VERSION);
    starts.iter().for_each(|start| out.put_u64(*start));
    coding::finish(out)
}

fn decode(content: &[u8]) -> Vec<u64> {
    let Opened::Body(body) = coding::open(MAGIC, VERSION, content) else {
        return Vec::new();
    };
    let mut take = Take(body);
    std::iter::from_fn(|| take.u64()).collect()
}
