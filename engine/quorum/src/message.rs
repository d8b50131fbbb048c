//! Raft messages and their wire format. All integers are big-endian.
//!
//! ```text
//! message  version u8 | kind u8 | term u64 | fields | crc u32
//! kind 1   append           after log_id | commit u64 | entries
//!      2   append accepted  index u64 | commit u64
//!      3   append rejected  index u64 | commit u64 | hint log_id
//!      4   vote             last log_id | commit log_id
//!                           | vote_kind u8 (0 pre-vote, 1 vote, 2 transfer) | incarnation u64
//!      5   vote response    vote_kind u8 (0 or 1) | granted u8 | commit log_id
//!      6   snapshot         base
//!      7   heartbeat        commit u64 | sent u64
//!      8   heartbeat resp.  sent u64
//!      9   timeout now      no fields
//! ```
//! `crc` is the CRC-32C of all preceding bytes, so that network corruption cannot reach the
//! metadata. Sender and receiver are implied by the connection. Specified in
//! `docs/format/quorum.md`.
//!
//! Decoding rejects messages that no correct node sends in any state. Messages that contradict this
//! node's own log are rejected later, in `raft.rs`.

use std::time::Duration;

use bytes::{BufMut, Bytes};
use highwater_codec::{BadReason, Field, Input};
use highwater_types::BrokerId;

use crate::codec;
use crate::entry::{Entry, LogId, Snapshot};

/// The message version that this build writes, and the only one that it reads.
const VERSION: u8 = 1;

/// The length of the checksum at the end of a message.
pub(crate) const CRC_BYTES: usize = 4;

const APPEND: u8 = 1;
const APPEND_ACCEPTED: u8 = 2;
const APPEND_REJECTED: u8 = 3;
const VOTE: u8 = 4;
const VOTE_RESPONSE: u8 = 5;
const SNAPSHOT: u8 = 6;
const HEARTBEAT: u8 = 7;
const HEARTBEAT_RESPONSE: u8 = 8;
const TIMEOUT_NOW: u8 = 9;

/// A message and its destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Envelope {
    pub to: BrokerId,
    pub message: Message,
}

/// A Raft message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    /// The sender's term; in a pre-vote, the term that the candidate would start.
    pub term: u64,
    pub content: Content,
}

/// The type-specific part of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// Raft's AppendEntries: in the leader's log, `entries` follow the entry `after`.
    Append {
        after: LogId,
        commit: u64,
        entries: Vec<Entry>,
    },
    /// A successful append response: the sender's log matches the leader's up to `index`, and its
    /// commit index is `commit`. Both are durable on the sender.
    AppendAccepted { index: u64, commit: u64 },
    /// A failed append response: the sender lacks the leader's entry at `index`. `hint` is the last
    /// entry that may match.
    AppendRejected {
        index: u64,
        commit: u64,
        hint: LogId,
    },
    /// Raft's RequestVote, or a pre-vote; `last` is the candidate's last entry.
    Vote {
        last: LogId,
        commit: LogId,
        kind: VoteKind,
        /// The receiver's latest incarnation known to the sender; see
        /// [`crate::Machine::incarnation`].
        incarnation: u64,
    },
    /// The response to a vote or pre-vote request.
    VoteResponse {
        is_pre_vote: bool,
        granted: bool,
        commit: LogId,
    },
    /// Raft's InstallSnapshot, sent when the receiver needs entries that the leader has compacted.
    Snapshot(Snapshot),
    /// A leader heartbeat. The leader knows that the receiver has all entries up to `commit`.
    Heartbeat {
        commit: u64,
        /// The send time on the leader's clock, in microseconds. The response echoes it.
        sent_us: u64,
    },
    /// The response to a heartbeat. It is sent immediately, so it implies nothing about durability.
    HeartbeatResponse { sent_us: u64 },
    /// Leadership transfer: the leader asks the receiver to start an election immediately.
    TimeoutNow,
}

/// The kind of a vote request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VoteKind {
    /// A pre-vote: asks whether the receiver would grant its vote. No term changes.
    PreVote,
    /// A regular vote.
    Vote,
    /// A vote to be granted even though there is a leader, because that leader is transferring
    /// leadership to the candidate.
    Transfer,
}

impl Message {
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(64);
        out.put_u8(VERSION);
        // The kind is filled in below, with the fields.
        out.put_u8(0);
        out.put_u64(self.term);
        out[1] = self.content.encode(&mut out);
        seal(out)
    }

    /// If this is a heartbeat response in `term`, returns the time at which the leader sent the
    /// heartbeat. Only this proves to the leader that the sender has not voted for another
    /// candidate since a known time.
    pub fn acked_heartbeat_time(&self, term: u64) -> Option<Duration> {
        match self.content {
            Content::HeartbeatResponse { sent_us } if self.term == term => {
                Some(Duration::from_micros(sent_us))
            }
            _ => None,
        }
    }

    /// Decodes a message; returns `None` for bytes that no correct node of this version sends.
    pub fn decode(mut input: Bytes) -> Option<Self> {
        let crc = input.split_off(input.len().checked_sub(CRC_BYTES)?);
        if crc != crc_fast::crc32_iscsi(&input).to_be_bytes()[..] {
            return None;
        }
        let input = &mut Input::new(input);
        let [VERSION, kind] = input.array().ok()? else {
            return None;
        };
        let term = codec::number(input).ok()?;
        let content = Content::decode(kind, term, input).ok()?;
        (term > 0 && input.end().is_ok()).then_some(Self { term, content })
    }
}

/// Appends the checksum.
pub(crate) fn seal(mut out: Vec<u8>) -> Bytes {
    out.put_u32(crc_fast::crc32_iscsi(&out));
    out.into()
}

impl Content {
    /// Appends the fields; returns the kind.
    fn encode(&self, out: &mut Vec<u8>) -> u8 {
        match self {
            Self::Append {
                after,
                commit,
                entries,
            } => {
                codec::put_log_id(*after, out);
                out.put_u64(*commit);
                codec::put_entries(entries, out);
                APPEND
            }
            Self::AppendAccepted { index, commit } => {
                out.put_u64(*index);
                out.put_u64(*commit);
                APPEND_ACCEPTED
            }
            Self::AppendRejected {
                index,
                commit,
                hint,
            } => {
                out.put_u64(*index);
                out.put_u64(*commit);
                codec::put_log_id(*hint, out);
                APPEND_REJECTED
            }
            Self::Vote {
                last,
                commit,
                kind,
                incarnation,
            } => {
                codec::put_log_id(*last, out);
                codec::put_log_id(*commit, out);
                out.put_u8(match kind {
                    VoteKind::PreVote => 0,
                    VoteKind::Vote => 1,
                    VoteKind::Transfer => 2,
                });
                out.put_u64(*incarnation);
                VOTE
            }
            Self::VoteResponse {
                is_pre_vote,
                granted,
                commit,
            } => {
                out.put_u8(u8::from(!is_pre_vote));
                out.put_u8(u8::from(*granted));
                codec::put_log_id(*commit, out);
                VOTE_RESPONSE
            }
            Self::Snapshot(base) => {
                codec::put_base(base, out);
                SNAPSHOT
            }
            Self::Heartbeat { commit, sent_us } => {
                out.put_u64(*commit);
                out.put_u64(*sent_us);
                HEARTBEAT
            }
            Self::HeartbeatResponse { sent_us } => {
                out.put_u64(*sent_us);
                HEARTBEAT_RESPONSE
            }
            Self::TimeoutNow => TIMEOUT_NOW,
        }
    }

    fn decode(kind: u8, term: u64, input: &mut Input) -> Result<Self, BadReason> {
        Ok(match kind {
            APPEND => {
                // Every log starts with a snapshot, so every entry has a predecessor.
                let after = check_in_term(codec::log_id(input)?, term)?;
                Self::Append {
                    after,
                    commit: codec::number(input)?,
                    entries: codec::entries(input, after, term)?,
                }
            }
            APPEND_ACCEPTED => Self::AppendAccepted {
                index: codec::number(input)?,
                commit: codec::number(input)?,
            },
            APPEND_REJECTED => Self::AppendRejected {
                index: codec::number(input)?,
                commit: codec::number(input)?,
                hint: codec::log_id(input)?,
            },
            VOTE => Self::Vote {
                last: check_in_term(codec::log_id(input)?, term)?,
                commit: codec::log_id(input)?,
                kind: match input.u8()? {
                    0 => VoteKind::PreVote,
                    1 => VoteKind::Vote,
                    2 => VoteKind::Transfer,
                    tag => return Err(BadReason::Tag(tag)),
                },
                incarnation: input.u64()?,
            },
            VOTE_RESPONSE => Self::VoteResponse {
                is_pre_vote: !bool::take(input)?,
                granted: bool::take(input)?,
                commit: codec::log_id(input)?,
            },
            SNAPSHOT => {
                let base = codec::base(input)?;
                check_in_term(base.log_id, term)?;
                Self::Snapshot(base)
            }
            HEARTBEAT => Self::Heartbeat {
                commit: codec::number(input)?,
                sent_us: codec::number(input)?,
            },
            HEARTBEAT_RESPONSE => Self::HeartbeatResponse {
                sent_us: codec::number(input)?,
            },
            TIMEOUT_NOW => Self::TimeoutNow,
            tag => return Err(BadReason::Tag(tag)),
        })
    }
}

/// Returns `id` if a node in `term` can have such an entry.
fn check_in_term(id: LogId, term: u64) -> Result<LogId, BadReason> {
    let is_valid = id.index > 0 && (1..=term).contains(&id.term);
    is_valid.then_some(id).ok_or(BadReason::Invalid("log id"))
}
