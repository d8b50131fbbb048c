//! Decodes the parts of the quorum's messages and Raft log that the invariants refer to. Specified
//! in `docs/format/quorum.md`.

use bytes::Buf;

const MESSAGE_VERSION: u8 = 1;
const RAFT_LOG_HEADER_LEN: usize = 24;
const FRAME_HEADER_LEN: usize = 20;

/// A Raft message.
#[derive(Clone, Debug)]
pub struct Message {
    /// The term in the message's header.
    pub term: u64,
    pub content: Content,
}

/// What a message says about its sender.
#[derive(Clone, Debug)]
pub enum Content {
    /// AppendEntries. `terms` are those of the entries from index `after` on, which is the entry
    /// that precedes the new ones.
    Append {
        after: u64,
        terms: Vec<u64>,
        commit: u64,
    },
    /// The sender's log matches the leader's up to `index`.
    AppendAccepted { index: u64 },
    /// A heartbeat, a snapshot or a leadership transfer.
    FromLeader,
    /// RequestVote: the sender has voted for itself.
    VoteRequest,
    /// The sender has voted for the receiver.
    VoteGranted,
    /// A pre-vote request, whose term is one more than the sender's.
    PreVoteRequest,
    /// A granted pre-vote, whose term is that of the request.
    PreVoteGranted,
    /// A heartbeat response or a rejection.
    Other,
}

impl Message {
    /// Decodes a message, or returns `None` if it is malformed.
    pub fn decode(mut input: &[u8]) -> Option<Self> {
        let input = &mut input;
        let (version, kind) = (input.try_get_u8().ok()?, input.try_get_u8().ok()?);
        let term = input.try_get_u64().ok()?;
        let content = match kind {
            1 => {
                let (after, after_term) = (input.try_get_u64().ok()?, input.try_get_u64().ok()?);
                let (commit, mut terms) = (input.try_get_u64().ok()?, vec![after_term]);
                read_entries(input, &mut terms)?;
                Content::Append {
                    after,
                    terms,
                    commit,
                }
            }
            2 => Content::AppendAccepted {
                index: input.try_get_u64().ok()?,
            },
            4 => match input.get(32)? {
                0 => Content::PreVoteRequest,
                _ => Content::VoteRequest,
            },
            5 => match input.first_chunk()? {
                [0, 1] => Content::PreVoteGranted,
                [1, 1] => Content::VoteGranted,
                _ => Content::Other,
            },
            6 | 7 | 9 => Content::FromLeader,
            3 | 8 => Content::Other,
            _ => return None,
        };
        (version == MESSAGE_VERSION).then_some(Self { term, content })
    }

    /// Whether only the leader of the term sends this message.
    pub fn is_from_leader(&self) -> bool {
        matches!(self.content, Content::Append { .. } | Content::FromLeader)
    }

    /// The sender's current term, if the message shows it.
    pub fn sender_term(&self) -> Option<u64> {
        match self.content {
            Content::PreVoteRequest => self.term.checked_sub(1),
            Content::PreVoteGranted => None,
            _ => Some(self.term),
        }
    }
}

/// The Raft state in a Raft log file.
#[derive(Clone, Debug, Default)]
pub struct DurableRaftLog {
    pub term: u64,
    pub vote: Option<u8>,
    /// The index of the snapshot's last entry.
    pub base: u64,
    /// The terms of the entries after the snapshot.
    pub terms: Vec<u64>,
}

impl DurableRaftLog {
    /// Reads a Raft log file up to its first invalid frame.
    pub fn read(file: &[u8]) -> Self {
        let mut raft_log = Self::default();
        let mut rest = file.get(RAFT_LOG_HEADER_LEN..).unwrap_or_default();
        let mut is_initial = true;
        while let Some(payload) = next_frame(&mut rest) {
            let applied = raft_log.apply(payload, std::mem::take(&mut is_initial));
            applied.expect("Raft log frames have the documented format");
        }
        raft_log
    }

    /// The index of the last entry.
    pub fn last(&self) -> u64 {
        self.base + self.terms.len() as u64
    }

    /// The term of the entry at `index`, if it is in the log and not in the snapshot.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        let at = index.checked_sub(self.base + 1)?;
        self.terms.get(at as usize).copied()
    }

    fn apply(&mut self, mut payload: &[u8], is_initial: bool) -> Option<()> {
        let input = &mut payload;
        self.term = input.try_get_u64().ok()?;
        self.vote = u8::try_from(input.try_get_u32().ok()?).ok();
        let (_commit, index) = (input.try_get_u64().ok()?, input.try_get_u64().ok()?);
        if is_initial {
            self.base = index;
            // The snapshot's term, the voters, the learners and the state.
            skip(input, 8)?;
            for _ in 0..2 {
                let count = input.try_get_u16().ok()?;
                skip(input, 4 * usize::from(count))?;
            }
            skip_bytes(input)?;
        } else {
            let kept = index.checked_sub(self.base + 1)?;
            self.terms.truncate(kept as usize);
        }
        read_entries(input, &mut self.terms)
    }
}

/// Takes a frame off `input` and returns its payload, if it is complete and has a valid checksum.
fn next_frame<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut header = input.get(4..FRAME_HEADER_LEN)?;
    let (len, crc) = (header.get_u32() as usize, header.get_u32());
    let frame = input.split_off(..FRAME_HEADER_LEN + len)?;
    let found =
        highwater_record::crc::append(highwater_record::crc::crc32c(&frame[4..8]), &frame[12..]);
    (found == crc).then(|| &frame[FRAME_HEADER_LEN..])
}

/// Reads a list of entries, and appends the term of each to `terms`.
fn read_entries(input: &mut &[u8], terms: &mut Vec<u64>) -> Option<()> {
    for _ in 0..input.try_get_u32().ok()? {
        terms.push(input.try_get_u64().ok()?);
        match input.try_get_u8().ok()? {
            0 => {}
            1 => skip(input, 8).and_then(|()| skip_bytes(input))?,
            2 => skip(input, 5)?,
            _ => return None,
        }
    }
    Some(())
}

fn skip(input: &mut &[u8], len: usize) -> Option<()> {
    input.split_off(..len).map(drop)
}

/// Skips a field that starts with its length.
fn skip_bytes(input: &mut &[u8]) -> Option<()> {
    let len = input.try_get_u32().ok()?;
    skip(input, len as usize)
}
