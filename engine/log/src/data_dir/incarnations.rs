//! The `incarnations` file: this broker's recent incarnation ids.
//!
//! If the id that the controller last registered is not among them, the data directory was restored
//! from an old copy, which would otherwise look like a clean shutdown without loss. Each
//! incarnation adds its id before it registers and removes the others once it is registered, so a
//! current directory is never mistaken for an old copy.
//!
//! ```text
//! "HWIN" | version u8 (1) | incarnation u64* | crc u32
//! ```

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use highwater_codec::Input;
use highwater_runtime::{Disk, DiskError};

use super::{DataDir, remove_durably};
use crate::coding::{self, Opened};

const FILE: &str = "incarnations";
const MAGIC: [u8; 4] = *b"HWIN";
const VERSION: u8 = 1;

/// The maximum number of incarnation ids kept. A registered id is dropped only if its incarnation
/// died before it saw the response, and this many incarnations then failed to register.
const INCARNATIONS_MAX: usize = 64;

impl DataDir {
    /// The incarnation ids in the file when the directory was opened; empty if they are unknown.
    #[must_use]
    pub fn incarnations(&self) -> &[u64] {
        &self.incarnations
    }

    /// Durably adds `incarnation`, which is about to register. If the write fails, the file is
    /// durably removed instead, which disables the detection of old copies.
    ///
    /// # Errors
    /// Both the write and the removal failed. Retry, and do not register yet: the next startup
    /// might find a file without this id and be mistaken for an old copy.
    pub async fn add_incarnation(&self, incarnation: u64) -> Result<(), DiskError> {
        if self.created {
            return Ok(());
        }
        // If no ids are known, a new file would lack the registered one. A file may exist anyway:
        // it was unreadable, or its removal is not durable yet.
        if !self.incarnations.is_empty() {
            let mut incarnations = self.incarnations.to_vec();
            if incarnations.len() >= INCARNATIONS_MAX {
                // Keep the first id, which is known to have been registered.
                incarnations.remove(1);
            }
            incarnations.push(incarnation);
            if self.disk.publish(FILE, encode(&incarnations)).await.is_ok() {
                return Ok(());
            }
        }
        remove_durably(&self.disk, FILE).await
    }

    /// Records that `incarnation`, added by [`DataDir::add_incarnation`], is registered.
    pub async fn confirm_incarnation(&self, incarnation: u64) {
        // If this fails, the file either lists this incarnation among others or is missing.
        let _ = self.disk.publish(FILE, encode(&[incarnation])).await;
    }
}

/// Reads the file. Returns an empty list if it is missing or corrupt.
pub(super) fn load(disk: &Disk) -> Result<Arc<[u64]>, DiskError> {
    let content = disk.read(FILE).unwrap_or_default();
    coding::check_version(MAGIC, VERSION, FILE, &content)?;
    Ok(decode(&content).into())
}

pub(super) fn encode(incarnations: &[u64]) -> Bytes {
    let mut out = coding::begin(MAGIC, VERSION);
    incarnations.iter().for_each(|id| out.put_u64(*id));
    coding::finish(out)
}

pub(super) fn decode(content: &[u8]) -> Vec<u64> {
    let Opened::Body(body) = coding::open(MAGIC, VERSION, content) else {
        return Vec::new();
    };
    let mut input = Input::new(body);
    std::iter::from_fn(|| input.u64().ok()).collect()
}
