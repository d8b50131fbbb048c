//! `highwater.meta`: the cluster level and node id of a data directory. Kafka: `meta.properties`.
//!
//! ```text
//! "HWDR" | level u8 | node_id u32 | crc u32
//! ```
//! The positions of the magic, the level and the final CRC are the same at every level.

use std::sync::atomic::Ordering;

use bytes::{BufMut, Bytes};
use highwater_runtime::{DirEntry, DiskError, Runtime};
use highwater_types::{BrokerId, ClusterLevel, LevelRange};

use super::{DataDir, DataDirError, DataDirOptions, META};
use crate::coding;

const MAGIC: [u8; 4] = *b"HWDR";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) level: ClusterLevel,
    pub(super) node_id: BrokerId,
}

impl DataDir {
    /// The highest cluster level at which files in this directory may be written. It is durable, and
    /// can lag behind the level in the metadata.
    #[must_use]
    pub fn level(&self) -> ClusterLevel {
        ClusterLevel(self.level.load(Ordering::Acquire))
    }

    /// Durably raises [`DataDir::level`], unless it is already at least `level`. Releases that do not
    /// support it reject the directory from then on. Calls must not overlap.
    ///
    /// # Errors
    /// An I/O error: retry. [`DataDir::level`] is unchanged, although the file may have either level.
    pub async fn raise_level(&self, level: ClusterLevel) -> Result<(), DiskError> {
        if level > self.level() {
            let node_id = self.node_id;
            self.disk
                .publish(META, encode(&Identity { level, node_id }))
                .await?;
            self.level.store(level.0, Ordering::Release);
            if level >= ClusterLevel::COMPRESSED_JOURNAL {
                self.journal.allow_encoded();
            }
        }
        Ok(())
    }
}

/// Reads the directory's identity, or durably writes this broker's identity into an empty
/// directory. The returned flag is true if it was written.
pub(super) async fn load_or_create(
    rt: &Runtime,
    options: &DataDirOptions,
    entries: &[DirEntry],
) -> Result<(Identity, bool), DataDirError> {
    if entries.iter().any(|entry| entry.name == META) {
        let identity = decode(&rt.disk().read(META)?, options.supported)?;
        if identity.node_id != options.node_id {
            return Err(DataDirError::OtherNode {
                file: META.to_owned(),
                found: identity.node_id,
                expected: options.node_id,
            });
        }
        return Ok((identity, false));
    }
    let is_ignored = |name: &str| {
        // A crash while writing `highwater.meta` may have left a temporary file with that prefix.
        name.starts_with('.')
            || name.starts_with(META)
            || name == "lost+found"
            || options.ignored.iter().any(|ignored| ignored == name)
    };
    if let Some(entry) = entries.iter().find(|entry| !is_ignored(&entry.name)) {
        return Err(DataDirError::Foreign {
            found: entry.name.clone(),
        });
    }
    let identity = Identity {
        level: options.supported.min,
        node_id: options.node_id,
    };
    rt.disk().publish(META, encode(&identity)).await?;
    Ok((identity, true))
}

/// Decodes the node id from `content`, a `highwater.meta`, without opening its directory.
///
/// # Errors
/// [`DataDirError`] if the content is corrupt, or its level is not `supported`.
pub fn stored_node_id(content: &[u8], supported: LevelRange) -> Result<BrokerId, DataDirError> {
    Ok(decode(content, supported)?.node_id)
}

pub(super) fn encode(identity: &Identity) -> Bytes {
    let mut out = coding::begin(MAGIC, identity.level.0);
    out.put_u32(identity.node_id.0);
    coding::finish(out)
}

pub(super) fn decode(content: &[u8], supported: LevelRange) -> Result<Identity, DataDirError> {
    let corrupt = || DataDirError::Corrupt {
        file: META.to_owned(),
    };
    let (level, body) = coding::version_and_body(MAGIC, content).ok_or_else(corrupt)?;
    let level = ClusterLevel(level);
    supported.check(level)?;
    let node_id = BrokerId(u32::from_be_bytes(*body.as_array().ok_or_else(corrupt)?));
    Ok(Identity { level, node_id })
}
