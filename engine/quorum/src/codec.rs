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

use bytes::{BufMut, Bytes};
use highwater_codec::{BadReason, Field, Input, Output, tagged};
use highwater_types::BrokerId;

use crate::entry::{Body, Entry, LogId, Snapshot};
use crate::members::{Change, Members};

/// Exclusive upper bound on terms and indexes, so that adding them cannot overflow.
const NUMBER_MAX: u64 = 1 << 62;

const EMPTY: u8 = 0;
const COMMAND: u8 = 1;
const CHANGE: u8 = 2;

tagged!(Change {
    1 AddLearner(id),
    2 AddVoter(id),
    3 Remove(id),
});

/// Decodes a term or an index.
pub(crate) fn number(input: &mut Input) -> Result<u64, BadReason> {
    let number = input.u64()?;
    (number < NUMBER_MAX)
        .then_some(number)
        .ok_or(BadReason::Range(number))
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.put_u32(u32::try_from(bytes.len()).expect("a payload and a state stay below 4 GiB"));
    out.put_slice(bytes);
}

pub(crate) fn put_log_id(place: LogId, out: &mut Vec<u8>) {
    out.put_u64(place.index);
    out.put_u64(place.term);
}

pub(crate) fn log_id(input: &mut Input) -> Result<LogId, BadReason> {
    Ok(LogId {
        index: number(input)?,
        term: number(input)?,
    })
}

fn put_members(members: &Members, out: &mut Vec<u8>) {
    for ids in [&members.voters, &members.learners] {
        out.put_u16(u16::try_from(ids.len()).expect("a quorum has few members"));
        ids.iter().for_each(|id| out.put_u32(id.0));
    }
}

fn members(input: &mut Input) -> Result<Members, BadReason> {
    let mut ids = || {
        let count = input.u16()?;
        (0..count)
            .map(|_| BrokerId::take(input))
            .collect::<Result<_, BadReason>>()
    };
    Ok(Members {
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
pub(crate) fn base(input: &mut Input) -> Result<Snapshot, BadReason> {
    let base = Snapshot {
        log_id: log_id(input)?,
        members: members(input)?,
        state: Field::take(input)?,
    };
    let is_valid = base.log_id.index > 0 && base.log_id.term > 0 && base.members.is_valid();
    if !is_valid && base != Snapshot::default() {
        return Err(BadReason::Invalid("snapshot"));
    }
    Ok(base)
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
pub(crate) fn entries(
    input: &mut Input,
    after: LogId,
    term_max: u64,
) -> Result<Vec<Entry>, BadReason> {
    let mut last = after;
    input.list(|input| {
        let term = number(input)?;
        if term == 0 || term < last.term || term > term_max {
            return Err(BadReason::Invalid("term"));
        }
        let index = last.index + 1;
        last = LogId { index, term };
        let body = body(input)?;
        Ok(Entry { index, term, body })
    })
}

fn body(input: &mut Input) -> Result<Body, BadReason> {
    Ok(match input.u8()? {
        EMPTY => Body::Empty,
        COMMAND => Body::Command {
            ticket: input.u64()?,
            payload: input.copied_bytes()?,
        },
        CHANGE => Body::Change(Field::take(input)?),
        tag => return Err(BadReason::Tag(tag)),
    })
}

/// Encodes a membership change: its kind and the node id.
pub(crate) fn change_bytes(change: Change) -> Bytes {
    let mut out = Output::new();
    change.put(&mut out);
    out.into_bytes()
}
