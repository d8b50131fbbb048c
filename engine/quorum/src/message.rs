//! The messages between the nodes of a quorum, and their bytes; every integer is big-endian.
//!
//! ```text
//! message  version u8 | kind u8 | term u64 | fields | crc u32
//! kind 1   append        after place | commit u64 | entries
//!      2   appended      index u64 | commit u64
//!      3   refused       index u64 | commit u64 | hint place
//!      4   vote          last place | commit place | asks u8 (0 would you, 1 do, 2 do at once)
//!                        | incarnation u64
//!      5   voted         asks u8 (0 or 1) | granted u8 | commit place
//!      6   snapshot      base
//!      7   heartbeat     commit u64 | sent u64
//!      8   alive         sent u64
//!      9   take over     nothing
//! ```
//! `crc` is the CRC-32C of everything before it: what a network damaged must not become metadata.
//! The connection knows sender and receiver. Specified in `docs/format/quorum.md`.
//!
//! Decoding refuses what no correct node sends in any state. What contradicts this node's own log
//! is refused later, in `raft.rs`.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use highwater_types::BrokerId;

use crate::codec;
use crate::entry::{Base, Entry, Place};

/// The version that this code writes, and the only one that it reads.
const VERSION: u8 = 3;

/// Bytes of the checksum at a message's end.
pub(crate) const CRC_BYTES: usize = 4;

const APPEND: u8 = 1;
const APPENDED: u8 = 2;
const REFUSED: u8 = 3;
const VOTE: u8 = 4;
const VOTED: u8 = 5;
const SNAPSHOT: u8 = 6;
const HEARTBEAT: u8 = 7;
const ALIVE: u8 = 8;
const TAKE_OVER: u8 = 9;

/// A message with its receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Letter {
    pub to: BrokerId,
    pub message: Message,
}

/// One message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    /// The sender's term; in a pre-vote, the term that the candidate would begin.
    pub term: u64,
    pub content: Content,
}

/// What a message says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// In the leader's log, `entries` follow the entry at `after`.
    Append {
        after: Place,
        commit: u64,
        entries: Vec<Entry>,
    },
    /// The sender's log agrees with the leader's up to `index`, and the sender knows that `commit`
    /// is committed. Both are on its platter.
    Appended { index: u64, commit: u64 },
    /// The sender lacks the leader's entry at `index`; `hint` is the last place that may agree.
    Refused {
        index: u64,
        commit: u64,
        hint: Place,
    },
    /// The sender wants to lead; its log ends with `last`.
    Vote {
        last: Place,
        commit: Place,
        asks: Asks,
        /// The receiver's last start that the sender knows of: [`crate::Machine::incarnation`].
        incarnation: u64,
    },
    /// The answer to a vote, or to a pre-vote (`is_rehearsal`).
    Voted {
        is_rehearsal: bool,
        granted: bool,
        commit: Place,
    },
    /// The receiver lacks entries that the leader no longer keeps: this is the state after them.
    Snapshot(Base),
    /// The sender leads, and knows that the receiver has everything up to `commit`.
    Heartbeat {
        commit: u64,
        /// When it was sent, by the leader's clock, in microseconds. The answer repeats it.
        sent_us: u64,
    },
    /// The answer to a heartbeat. It leaves at once, so it promises nothing about the disk.
    Alive { sent_us: u64 },
    /// The leader wants the receiver to lead.
    TakeOver,
}

/// What a candidate asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Asks {
    /// A pre-vote: whether the receiver would vote for it. No term changes.
    WouldYou,
    /// A vote.
    Do,
    /// A vote although there is a leader: that leader asked the candidate to take over.
    DoAtOnce,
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

    /// When a leader of `term` sent the heartbeat that this message answers. Nothing else shows a
    /// leader since when the sender has certainly voted for nobody.
    pub fn answers(&self, term: u64) -> Option<Duration> {
        match self.content {
            Content::Alive { sent_us } if self.term == term => Some(Duration::from_micros(sent_us)),
            _ => None,
        }
    }

    /// `None` for bytes that no correct node of this version sends.
    pub fn decode(mut input: Bytes) -> Option<Self> {
        let crc = input.split_off(input.len().checked_sub(CRC_BYTES)?);
        if crc != crc32c::crc32c(&input).to_be_bytes()[..] {
            return None;
        }
        if input.try_get_u8().ok()? != VERSION {
            return None;
        }
        let kind = input.try_get_u8().ok()?;
        let term = codec::number(&mut input)?;
        let content = Content::decode(kind, term, &mut input)?;
        (term > 0 && input.is_empty()).then_some(Self { term, content })
    }
}

/// Appends the checksum.
pub(crate) fn seal(mut out: Vec<u8>) -> Bytes {
    out.put_u32(crc32c::crc32c(&out));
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
                codec::put_place(*after, out);
                out.put_u64(*commit);
                codec::put_entries(entries, out);
                APPEND
            }
            Self::Appended { index, commit } => {
                out.put_u64(*index);
                out.put_u64(*commit);
                APPENDED
            }
            Self::Refused {
                index,
                commit,
                hint,
            } => {
                out.put_u64(*index);
                out.put_u64(*commit);
                codec::put_place(*hint, out);
                REFUSED
            }
            Self::Vote {
                last,
                commit,
                asks,
                incarnation,
            } => {
                codec::put_place(*last, out);
                codec::put_place(*commit, out);
                out.put_u8(match asks {
                    Asks::WouldYou => 0,
                    Asks::Do => 1,
                    Asks::DoAtOnce => 2,
                });
                out.put_u64(*incarnation);
                VOTE
            }
            Self::Voted {
                is_rehearsal,
                granted,
                commit,
            } => {
                out.put_u8(u8::from(!is_rehearsal));
                out.put_u8(u8::from(*granted));
                codec::put_place(*commit, out);
                VOTED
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
            Self::Alive { sent_us } => {
                out.put_u64(*sent_us);
                ALIVE
            }
            Self::TakeOver => TAKE_OVER,
        }
    }

    fn decode(kind: u8, term: u64, input: &mut Bytes) -> Option<Self> {
        Some(match kind {
            APPEND => {
                // A log begins with a state, so there is a place before every entry.
                let after = codec::place(input).filter(|after| is_in(*after, term))?;
                Self::Append {
                    after,
                    commit: codec::number(input)?,
                    entries: codec::entries(input, after, term)?,
                }
            }
            APPENDED => Self::Appended {
                index: codec::number(input)?,
                commit: codec::number(input)?,
            },
            REFUSED => Self::Refused {
                index: codec::number(input)?,
                commit: codec::number(input)?,
                hint: codec::place(input)?,
            },
            VOTE => Self::Vote {
                last: codec::place(input).filter(|last| is_in(*last, term))?,
                commit: codec::place(input)?,
                asks: match input.try_get_u8().ok()? {
                    0 => Asks::WouldYou,
                    1 => Asks::Do,
                    2 => Asks::DoAtOnce,
                    _ => return None,
                },
                incarnation: input.try_get_u64().ok()?,
            },
            VOTED => Self::Voted {
                is_rehearsal: !flag(input)?,
                granted: flag(input)?,
                commit: codec::place(input)?,
            },
            SNAPSHOT => Self::Snapshot(codec::base(input).filter(|base| is_in(base.place, term))?),
            HEARTBEAT => Self::Heartbeat {
                commit: codec::number(input)?,
                sent_us: codec::number(input)?,
            },
            ALIVE => Self::Alive {
                sent_us: codec::number(input)?,
            },
            TAKE_OVER => Self::TakeOver,
            _ => return None,
        })
    }
}

/// Whether a node of `term` can know an entry at `place`.
fn is_in(place: Place, term: u64) -> bool {
    place.index > 0 && (1..=term).contains(&place.term)
}

fn flag(input: &mut Bytes) -> Option<bool> {
    match input.try_get_u8().ok()? {
        0 => Some(false),
        1 => Some(true),
        _ => None,
    }
}
