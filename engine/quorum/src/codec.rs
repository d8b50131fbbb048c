//! Encodings shared by quorum messages and Raft log files. All integers are big-endian.
//!
//! ```text
//! log_id   index u64 | term u64
//! members  voter_count u16 | broker u32* | learner_count u16 | broker u32*
//! base     log_id | members | state_len u32 | state
//! entries  entry_count u32 | entry*
//! entry    term u64 | kind u8 | body            its index is the previous entry's index + 1
//! body     0: nothing
//!          1: ticket u64 | payload_len u32 | payload
//!          2: change u8 (1 add learner, 2 add voter, 3 remove) | broker u32
//! ```
//!
//! Specified in `docs/format/quorum.md`; a change here must update that page and both versions.

use bytes::{Buf, BufMut, Bytes};
use highwater_types::BrokerId;

use crate::entry::{Body, Entry, LogId, Snapshot};
use crate::members::{Change, Members};

/// Exclusive upper bound on terms and indexes, so that adding them cannot overflow.
const NUMBER_MAX: u64 = 1 << 62;

const EMPTY: u8 = 0;
const COMMAND: u8 = 1;
const CHANGE: u8 = 2;

const ADD_LEARNER: u8 = 1;
const ADD_VOTER: u8 = 2;
const REMOVE: u8 = 3;

/// Decodes a term or an index.
pub(crate) fn number(input: &mut Bytes) -> Option<u64> {
    let number = input.try_get_u64().ok()?;
    (number < NUMBER_MAX).then_some(number)
}

/// Takes the next `len` bytes without copying; returns `None` if the input is shorter.
fn take(input: &mut Bytes, len: u32) -> Option<Bytes> {
    let len = usize::try_from(len).ok()?;
    (len <= input.len()).then(|| input.split_to(len))
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.put_u32(u32::try_from(bytes.len()).expect("a payload and a state stay below 4 GiB"));
    out.put_slice(bytes);
}

pub(crate) fn put_log_id(place: LogId, out: &mut Vec<u8>) {
    out.put_u64(place.index);
    out.put_u64(place.term);
}

pub(crate) fn log_id(input: &mut Bytes) -> Option<LogId> {
    Some(LogId {
        index: number(input)?,
        term: number(input)?,
    })
}

/// Decodes a node id, which is below 2^31.
fn broker(input: &mut impl Buf) -> Option<BrokerId> {
    let id = input.try_get_i32().ok()?;
    u32::try_from(id).ok().map(BrokerId)
}

fn put_members(members: &Members, out: &mut Vec<u8>) {
    for ids in [&members.voters, &members.learners] {
        out.put_u16(u16::try_from(ids.len()).expect("a quorum has few members"));
        ids.iter().for_each(|id| out.put_u32(id.0));
    }
}

fn members(input: &mut Bytes) -> Option<Members> {
    let mut ids = || {
        let count = input.try_get_u16().ok()?;
        (0..count).map(|_| broker(input)).collect::<Option<_>>()
    };
    Some(Members {
        voters: ids()?,
        learners: ids()?,
    })
}

pub(crate) fn put_base(base: &Snapshot, out: &mut Vec<u8>) {
    put_log_id(base.log_id, out);
    put_members(&base.members, out);
    put_bytes(&base.state, out);
}

/// Decodes a snapshot. It must either follow an entry and have a valid membership, or be the empty
/// snapshot that precedes the first entry.
pub(crate) fn base(input: &mut Bytes) -> Option<Snapshot> {
    let (place, members) = (log_id(input)?, members(input)?);
    let len = input.try_get_u32().ok()?;
    let state = take(input, len)?;
    let base = Snapshot {
        log_id: place,
        members,
        state,
    };
    let is_sound = place.index > 0 && place.term > 0 && base.members.is_valid();
    (is_sound || base == Snapshot::default()).then_some(base)
}

pub(crate) fn put_entries(entries: &[Entry], out: &mut Vec<u8>) {
    out.put_u32(u32::try_from(entries.len()).expect("the entry count fits in a u32"));
    for entry in entries {
        out.put_u64(entry.term);
        match &entry.body {
            Body::Empty => out.put_u8(EMPTY),
            Body::Command { ticket, payload } => {
                out.put_u8(COMMAND);
                out.put_u64(*ticket);
                put_bytes(payload, out);
            }
            Body::Change(change) => {
                out.put_u8(CHANGE);
                out.put_slice(&change_bytes(*change));
            }
        }
    }
}

/// Decodes the entries that follow `after`. Their terms must be non-decreasing and at most
/// `term_max`.
///
/// Payloads are copied, so that an entry in memory does not keep a whole message or file alive.
pub(crate) fn entries(input: &mut Bytes, after: LogId, term_max: u64) -> Option<Vec<Entry>> {
    let count = input.try_get_u32().ok()?;
    let mut last = after;
    // Not preallocated: `count` is untrusted.
    let mut entries = Vec::new();
    for _ in 0..count {
        let term = number(input)?;
        if term == 0 || term < last.term || term > term_max {
            return None;
        }
        let index = last.index + 1;
        last = LogId { index, term };
        let body = body(input)?;
        entries.push(Entry { index, term, body });
    }
    Some(entries)
}

fn body(input: &mut Bytes) -> Option<Body> {
    Some(match input.try_get_u8().ok()? {
        EMPTY => Body::Empty,
        COMMAND => {
            let ticket = input.try_get_u64().ok()?;
            let len = input.try_get_u32().ok()?;
            let payload = Bytes::copy_from_slice(&take(input, len)?);
            Body::Command { ticket, payload }
        }
        CHANGE => {
            let change = take(input, 5)?;
            Body::Change(change_from(&change)?)
        }
        _ => return None,
    })
}

/// Encodes a membership change: its kind and the node id.
pub(crate) fn change_bytes(change: Change) -> [u8; 5] {
    let (kind, id) = match change {
        Change::AddLearner(id) => (ADD_LEARNER, id),
        Change::AddVoter(id) => (ADD_VOTER, id),
        Change::Remove(id) => (REMOVE, id),
    };
    let [a, b, c, d] = id.0.to_be_bytes();
    [kind, a, b, c, d]
}

pub(crate) fn change_from(bytes: &[u8]) -> Option<Change> {
    let [kind, id @ ..] = <[u8; 5]>::try_from(bytes).ok()?;
    let id = broker(&mut &id[..])?;
    match kind {
        ADD_LEARNER => Some(Change::AddLearner(id)),
        ADD_VOTER => Some(Change::AddVoter(id)),
        REMOVE => Some(Change::Remove(id)),
        _ => None,
    }
}
