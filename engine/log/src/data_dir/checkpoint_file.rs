//! The checkpoint file of a data directory, with one entry per partition.
//!
//! ```text
//! "HWCP" | version u8 (1) | count u32 | (topic_id [16] | partition u32 | entry)* | crc u32
//! ```
//!
//! The entry's layout is in `checkpoint.rs`.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use highwater_codec::Input;
use highwater_runtime::{Disk, DiskError, DiskErrorKind};
use highwater_types::{TopicId, TopicIdPartition};

use super::{CHECKPOINT, CHECKPOINT_PREVIOUS, DataDirError};
use crate::LogCheckpoint;
use crate::coding::{self, Opened};

const MAGIC: [u8; 4] = *b"HWCP";
const VERSION: u8 = 1;

/// The checkpoints that the previous run left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredCheckpoints {
    /// The recovery point of each partition.
    pub by_partition: BTreeMap<TopicIdPartition, LogCheckpoint>,
    /// Whether a checkpoint file was corrupt, so that `by_partition` is older or empty.
    pub was_corrupt: bool,
}

/// Reads the checkpoint file. Falls back to the previous file if the current one is corrupt or
/// missing, and to no checkpoints if both are.
///
/// # Errors
/// An I/O error, or a newer release wrote the file.
pub fn read_checkpoints(disk: &Disk) -> Result<StoredCheckpoints, DataDirError> {
    let mut stored = StoredCheckpoints {
        by_partition: BTreeMap::new(),
        was_corrupt: false,
    };
    for file in [CHECKPOINT, CHECKPOINT_PREVIOUS] {
        match disk.read(file).map(|content| decode(&content)) {
            Ok(Read::Good(checkpoints)) => {
                stored.by_partition = checkpoints;
                break;
            }
            Ok(Read::Newer) => return Err(DiskError::unknown_format(file).into()),
            Ok(Read::Corrupt) => stored.was_corrupt = true,
            Err(error) => match error.kind {
                DiskErrorKind::NotFound => {}
                DiskErrorKind::Failed(_) => stored.was_corrupt = true,
                _ => return Err(error.into()),
            },
        }
    }
    Ok(stored)
}

/// The result of decoding the file.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Read {
    Good(BTreeMap<TopicIdPartition, LogCheckpoint>),
    Newer,
    Corrupt,
}

pub(super) fn encode(logs: impl IntoIterator<Item = (TopicId, u32, LogCheckpoint)>) -> Bytes {
    let sorted: BTreeMap<TopicIdPartition, LogCheckpoint> = logs
        .into_iter()
        .map(|(id, partition, log)| (TopicIdPartition::new(id, partition), log))
        .collect();
    let mut out = coding::begin(MAGIC, VERSION);
    out.put_u32(u32::try_from(sorted.len()).expect("fewer partitions than 2^32"));
    for (key, log) in sorted {
        out.put_slice(&key.topic.0);
        out.put_u32(key.partition);
        log.encode(&mut out);
    }
    coding::finish(out)
}

pub(super) fn decode(content: &[u8]) -> Read {
    match coding::open(MAGIC, VERSION, content) {
        Opened::Body(body) => entries(body).map_or(Read::Corrupt, Read::Good),
        Opened::OtherVersion(_) => Read::Newer,
        Opened::Corrupt => Read::Corrupt,
    }
}

fn entries(body: &[u8]) -> Option<BTreeMap<TopicIdPartition, LogCheckpoint>> {
    let mut input = Input::new(body);
    let entries = input.list(|input| {
        let key = TopicIdPartition::new(TopicId(input.array()?), input.u32()?);
        Ok((key, LogCheckpoint::decode(input)?))
    });
    input.end().and(entries).ok()
}
