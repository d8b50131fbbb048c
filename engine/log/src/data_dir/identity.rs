//! `highwater.meta`: the node id and cluster id of a data directory. Kafka: `meta.properties`.
//!
//! ```text
//! "HWDD" | version u8 (6) | node_id u32 | cluster_len u16 | cluster_id | crc u32
//! ```

use bytes::{BufMut, Bytes};
use highwater_runtime::{DirEntry, Runtime};
use highwater_types::BrokerId;

use super::{DataDirError, DataDirOptions, META};
use crate::coding::{self, Decoder, Opened};

const MAGIC: [u8; 4] = *b"HWDD";
/// The format version of the whole directory. No other version is read.
const VERSION: u8 = 9;
const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) node_id: BrokerId,
    pub(super) cluster_id: String,
}

/// Reads the directory's identity, or durably writes this broker's identity into an empty
/// directory. The returned flag is true if it was written.
pub(super) async fn load_or_create(
    rt: &Runtime,
    options: &DataDirOptions,
    entries: &[DirEntry],
) -> Result<(Identity, bool), DataDirError> {
    if entries.iter().any(|entry| entry.name == META) {
        let identity = decode(&rt.disk().read(META)?)?;
        return check(identity, options).map(|identity| (identity, false));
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
    let cluster_id = options
        .cluster_id
        .clone()
        .unwrap_or_else(|| new_cluster_id(rt));
    let identity = Identity {
        node_id: options.node_id,
        cluster_id,
    };
    rt.disk().publish(META, encode(&identity)).await?;
    Ok((identity, true))
}

/// Returns the format version in `content`, a `highwater.meta`, if an older release wrote it.
/// Allows rejecting such a directory before its lock file is written.
#[must_use]
pub fn older_format_version(content: &[u8]) -> Option<u8> {
    match decode(content) {
        Err(DataDirError::Older { version, .. }) => Some(version),
        _ => None,
    }
}

/// Decodes the node id from `content`, a `highwater.meta`, for tools that read a directory without
/// opening it.
///
/// # Errors
/// [`DataDirError`] if the content is corrupt or has another version.
pub fn stored_node_id(content: &[u8]) -> Result<BrokerId, DataDirError> {
    Ok(decode(content)?.node_id)
}

fn check(identity: Identity, options: &DataDirOptions) -> Result<Identity, DataDirError> {
    if identity.node_id != options.node_id {
        return Err(DataDirError::OtherNode {
            file: META.to_owned(),
            found: identity.node_id,
            expected: options.node_id,
        });
    }
    match &options.cluster_id {
        Some(expected) if *expected != identity.cluster_id => Err(DataDirError::OtherCluster {
            file: META.to_owned(),
            found: identity.cluster_id,
            expected: expected.clone(),
        }),
        _ => Ok(identity),
    }
}

/// Generates a cluster id in Kafka's format: 128 random bits as 22 characters.
fn new_cluster_id(rt: &Runtime) -> String {
    let (high, low) = (rt.draw("cluster-id"), rt.draw("cluster-id"));
    let bits = (u128::from(high) << 64) | u128::from(low);
    (0..22)
        .map(|at| char::from(DIGITS[(bits >> (at * 6)) as usize % DIGITS.len()]))
        .collect()
}

pub(super) fn encode(identity: &Identity) -> Bytes {
    let mut out = coding::begin(MAGIC, VERSION);
    out.put_u32(identity.node_id.0);
    let cluster_id = identity.cluster_id.as_bytes();
    out.put_u16(u16::try_from(cluster_id.len()).expect("a cluster id is short"));
    out.put_slice(cluster_id);
    coding::finish(out)
}

pub(super) fn decode(content: &[u8]) -> Result<Identity, DataDirError> {
    let file = || META.to_owned();
    match coding::open(MAGIC, VERSION, content) {
        Opened::Body(body) => body_of(body).ok_or(DataDirError::Corrupt { file: file() }),
        Opened::OtherVersion(version) if version < VERSION => Err(DataDirError::Older {
            file: file(),
            version,
        }),
        Opened::OtherVersion(version) => Err(DataDirError::Newer {
            file: file(),
            version,
        }),
        Opened::Corrupt => Err(DataDirError::Corrupt { file: file() }),
    }
}

fn body_of(body: &[u8]) -> Option<Identity> {
    let mut take = Decoder(body);
    let node_id = BrokerId(take.u32()?);
    let len = take.u16()?;
    let cluster_id = String::from_utf8(take.bytes(usize::from(len))?.to_vec()).ok()?;
    take.done()?;
    Some(Identity {
        node_id,
        cluster_id,
    })
}
