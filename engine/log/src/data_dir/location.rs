//! The `location` file: where the directory was when its cluster owned the object store (ADR 43).
//!
//! ```text
//! "HWLO" | version u8 (1) | location u64 | crc u32
//! ```

use bytes::BufMut;
use highwater_codec::Input;
use highwater_runtime::{DiskError, DiskErrorKind};

use super::DataDir;
use crate::coding::{self, Opened};

const FILE: &str = "location";
const MAGIC: [u8; 4] = *b"HWLO";
const VERSION: u8 = 1;

/// What the `location` file says about the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredLocation {
    /// There is no file.
    Missing,
    /// The directory is where it was.
    Same,
    /// It was copied or moved.
    Other,
}

impl DataDir {
    /// Compares the stored location with the present one. A corrupt file counts as missing, and so
    /// does one in a bad sector.
    ///
    /// # Errors
    /// An I/O error. Try again later.
    pub fn stored_location(&self) -> Result<StoredLocation, DiskError> {
        let is_bad_sector = |error: &DiskError| matches!(error.kind, DiskErrorKind::Failed(_));
        let content = match self.disk.read(FILE) {
            Err(error) if error.kind == DiskErrorKind::NotFound => Default::default(),
            // Another file was read between two failures, so the error is not transient.
            Err(error) if is_bad_sector(&error) && self.is_readable() => match self.disk.read(FILE)
            {
                Err(error) if is_bad_sector(&error) => Default::default(),
                content => content?,
            },
            content => content?,
        };
        let Opened::Body(body) = coding::open(MAGIC, VERSION, &content) else {
            return Ok(StoredLocation::Missing);
        };
        Ok(match Input::new(body).u64() {
            Ok(stored) if stored == self.disk.location() => StoredLocation::Same,
            _ => StoredLocation::Other,
        })
    }

    /// Durably stores the present location.
    ///
    /// # Errors
    /// An I/O error. The file is as before, or complete; try again later.
    pub async fn store_location(&self) -> Result<(), DiskError> {
        let mut out = coding::begin(MAGIC, VERSION);
        out.put_u64(self.disk.location());
        self.disk.publish(FILE, coding::finish(out)).await
    }
}
