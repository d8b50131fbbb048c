//! The small files beside the segments: checkpoints, `partition.metadata` and producer snapshots.
//!
//! A checkpoint is text: the version 0, the number of entries, then one entry per line.

use std::io::ErrorKind;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use highwater_record::crc;
use highwater_types::{LeaderEpoch, Offset, TopicId};

use crate::window::{Window, take};
use crate::{EpochStart, ReadError};

/// A larger text file is invalid. This is enough for 100,000 partitions with long names.
const TEXT_BYTES_MAX: usize = 16 << 20;

/// The content of a file that need not exist.
pub(crate) enum Content<T> {
    Missing,
    Invalid,
    Valid(T),
}

/// Passes the text of a file to `parse`, which returns `None` if it is invalid.
pub(crate) fn read<T>(
    path: &Path,
    parse: &mut dyn FnMut(&str) -> Option<T>,
) -> Result<Content<T>, ReadError> {
    let mut window = match Window::open(path, 0) {
        Ok(window) if window.len() <= TEXT_BYTES_MAX as u64 => window,
        Ok(_) => return Ok(Content::Invalid),
        Err(ReadError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
            return Ok(Content::Missing);
        }
        Err(ReadError::Io { source, .. })
            if source.kind() != ErrorKind::PermissionDenied && !path.is_file() =>
        {
            return Ok(Content::Invalid);
        }
        Err(error) => return Err(error),
    };
    let text = str::from_utf8(window.read(0, TEXT_BYTES_MAX)?).ok();
    Ok(text
        .and_then(parse)
        .map_or(Content::Invalid, Content::Valid))
}

/// Passes each `TOPIC PARTITION OFFSET` line of an offset checkpoint to `visit`.
pub(crate) fn parse_offsets(text: &str, visit: &mut dyn FnMut(&str, u32, Offset)) -> Option<()> {
    for line in entries(text)? {
        let (topic, rest) = line.split_once(' ')?;
        let (partition, offset) = rest.split_once(' ')?;
        visit(topic, partition.parse().ok()?, parse_offset(offset)?);
    }
    Some(())
}

/// The `EPOCH START_OFFSET` lines of `leader-epoch-checkpoint`, which must ascend.
pub(crate) fn parse_epochs(text: &str) -> Option<Vec<EpochStart>> {
    let mut epochs: Vec<EpochStart> = Vec::new();
    for line in entries(text)? {
        let (epoch, start) = line.split_once(' ')?;
        let epoch = LeaderEpoch(epoch.parse::<i32>().ok()?.try_into().ok()?);
        let start = parse_offset(start)?;
        let ascends = |last: &EpochStart| last.epoch < epoch && last.start <= start;
        epochs.last().is_none_or(ascends).then_some(())?;
        epochs.push(EpochStart { epoch, start });
    }
    Some(epochs)
}

/// The topic id in `partition.metadata`. Source: KIP-516.
pub(crate) fn parse_topic_id(text: &str) -> Option<TopicId> {
    let mut lines = text.lines();
    (lines.next()? == "version: 0").then_some(())?;
    let id = lines.next()?.strip_prefix("topic_id: ")?;
    Some(TopicId(URL_SAFE_NO_PAD.decode(id).ok()?.try_into().ok()?))
}

/// Whether the checksum of a producer snapshot matches: `version i16 | crc u32 | entries`.
pub(crate) fn is_valid_snapshot(path: &Path) -> Result<bool, ReadError> {
    let mut window = Window::open(path, 64 << 10)?;
    let claimed = take(&mut window.read(2, 4)?).map(u32::from_be_bytes);
    let (mut computed, len) = (0, window.len());
    window.visit((6, len), &mut |piece| {
        computed = crc::append(computed, piece);
        true
    })?;
    Ok(len > 6 && claimed == Some(computed))
}

/// The lines after the version and the count. Kafka creates a checkpoint as an empty file.
fn entries(text: &str) -> Option<std::str::Lines<'_>> {
    let mut lines = text.lines();
    if text.is_empty() {
        return Some(lines);
    }
    let (version, count) = (lines.next()?, lines.next()?.parse::<usize>().ok()?);
    (version == "0" && lines.clone().count() == count).then_some(lines)
}

fn parse_offset(text: &str) -> Option<Offset> {
    Some(Offset(text.parse::<i64>().ok()?.try_into().ok()?))
}
