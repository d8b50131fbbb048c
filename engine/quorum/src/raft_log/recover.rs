//! Recovery of the newest Raft log file at startup.

use bytes::Bytes;
use highwater_runtime::{Disk, DiskErrorKind};

use super::frame::{self, BadHeader, Delta, FrameInfo, FullState, HEADER_LEN};
use super::marker::SyncMarker;
use super::{DIR_NAME, number_of, raft_log_path};
use crate::entry::Entry;
use crate::error::{Corruption, OpenError};

/// A torn tail that recovery truncated. Its entries were never acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Truncation {
    /// The file's path.
    pub path: String,
    /// The byte position at which the file was truncated.
    pub at: u64,
    /// The number of bytes discarded.
    pub bytes: u64,
}

/// The newest Raft log file, as read at startup.
pub(crate) struct RecoveredRaftLog {
    pub number: u64,
    /// The state after replaying all valid frames.
    pub log: FullState,
    /// The bytes of the header and all valid frames.
    pub content: Bytes,
    pub truncation: Option<Truncation>,
}

/// Reads the newest Raft log file, or returns `None` if there is none. The files are
/// self-contained, so older ones are ignored. Does not modify the disk.
///
/// # Errors
/// [`OpenError`], which names the file.
pub(crate) fn recover(disk: &Disk) -> Result<Option<RecoveredRaftLog>, OpenError> {
    let entries = match disk.list(DIR_NAME) {
        Ok(entries) => entries,
        Err(error) if error.kind == DiskErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let marker = SyncMarker::find(&entries);
    let numbers = entries.iter().filter_map(|entry| number_of(&entry.name));
    // If the marker's Raft log file is missing, reading it fails.
    let Some(number) = numbers.chain(marker.map(|marker| marker.number)).max() else {
        return Ok(None);
    };
    let path = raft_log_path(number);
    let raft_log = read(number, &path, disk.read(&path)?)?;
    let len = raft_log.content.len() as u64;
    if marker > Some(SyncMarker { number, len }) {
        let why = Corruption::Frame;
        return Err(OpenError::Corrupt { path, at: len, why });
    }
    Ok(Some(raft_log))
}

pub(crate) fn read(number: u64, path: &str, content: Bytes) -> Result<RecoveredRaftLog, OpenError> {
    let corrupt = |at: usize, why| OpenError::Corrupt {
        path: path.to_owned(),
        at: at as u64,
        why,
    };
    match frame::read_header(&content) {
        Ok(found) if found == number => {}
        Ok(_) | Err(BadHeader::Corrupt) => return Err(corrupt(0, Corruption::Header)),
        Err(BadHeader::OtherVersion { version }) => {
            return Err(OpenError::OtherVersion {
                path: path.to_owned(),
                version,
                supported: frame::VERSION,
            });
        }
    }
    // The first frame was durable before the file was renamed into place, so a torn one is
    // corruption.
    let FrameInfo { len, .. } = frame::verify(&content[HEADER_LEN..])
        .ok_or_else(|| corrupt(HEADER_LEN, Corruption::Frame))?;
    let mut log = frame::read_full_state(payload(&content, HEADER_LEN, len))
        .ok_or_else(|| corrupt(HEADER_LEN, Corruption::Content))?;
    let mut at = HEADER_LEN + len;
    while at < content.len() {
        let rest = &content[at..];
        let Some(FrameInfo { len, .. }) = frame::verify(rest) else {
            if frame::proves_synced(rest, at as u64) {
                return Err(corrupt(at, Corruption::Frame));
            }
            break;
        };
        let delta = frame::read_delta(payload(&content, at, len))
            .ok_or_else(|| corrupt(at, Corruption::Content))?;
        apply_delta(&mut log, delta).map_err(|why| corrupt(at, why))?;
        at += len;
    }
    let truncation = (at < content.len()).then(|| Truncation {
        path: path.to_owned(),
        at: at as u64,
        bytes: (content.len() - at) as u64,
    });
    Ok(RecoveredRaftLog {
        number,
        log,
        content: content.slice(..at),
        truncation,
    })
}

fn payload(content: &Bytes, at: usize, len: usize) -> Bytes {
    content.slice(at + frame::FRAME_FIXED..at + len)
}

/// Applies a later frame, whose entries replace the log from their first index onwards.
fn apply_delta(log: &mut FullState, delta: Delta) -> Result<(), Corruption> {
    let base = log.base.log_id;
    let next = base.index + log.entries.len() as u64 + 1;
    if delta.first <= base.index || delta.first > next {
        return Err(Corruption::Order {
            expected: next,
            found: delta.first,
        });
    }
    log.entries
        .truncate((delta.first - base.index - 1) as usize);
    let term_before = log.entries.last().map_or(base.term, |entry| entry.term);
    let term_after = delta.entries.first().map(|entry: &Entry| entry.term);
    let is_valid = term_after.is_none_or(|term| term >= term_before && base.index > 0)
        && delta.hard.term >= log.hard.term
        && delta.hard.commit >= log.hard.commit;
    if !is_valid {
        return Err(Corruption::Content);
    }
    log.entries.extend(delta.entries);
    log.hard = delta.hard;
    Ok(())
}
