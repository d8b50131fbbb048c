//! Exposes private decoders to the fuzz targets (`docs/contributors/fuzzing.md`).

use bytes::Bytes;
use highwater_types::BrokerId;

use crate::entry::{Body, Entry, HardState, LogId, Snapshot};
use crate::members::{Change, Members};
use crate::message::{CRC_BYTES, Content, Message, VoteKind, seal};
use crate::raft_log::frame::{self, Delta, FRAME_FIXED, FullState, HEADER_LEN};
use crate::raft_log::recover;

/// Decodes a Raft message, given without its CRC.
pub fn message(input: &[u8]) -> bool {
    let bytes = seal(input.to_vec());
    Message::decode(bytes.clone())
        .inspect(|message| assert_eq!(message.encode(), bytes))
        .is_some()
}

/// Recovers a Raft log that has a valid frame for each of `payloads`, followed by `tail`.
pub fn raft_log(payloads: &[&[u8]], tail: &[u8]) -> bool {
    let _ = frame::read_header(tail);
    let mut file = frame::encode_start(1, &whole())[..HEADER_LEN].to_vec();
    for payload in payloads {
        if let Some(state) = frame::read_full_state(Bytes::copy_from_slice(payload)) {
            assert_eq!(
                frame::encode_start(1, &state)[HEADER_LEN + FRAME_FIXED..],
                **payload
            );
        }
        if let Some(delta) = frame::read_delta(Bytes::copy_from_slice(payload)) {
            assert_eq!(frame::encode_delta(0, &delta)[FRAME_FIXED..], **payload);
        }
        frame::put_frame(0, &mut file, |out| out.extend_from_slice(payload));
    }
    file.extend_from_slice(tail);
    recover::read(1, "log", file.into()).is_ok()
}

/// Returns an input of [`message`] for each kind of message.
pub fn message_samples() -> Vec<Vec<u8>> {
    let encoded = messages().into_iter().map(|message| message.encode());
    encoded
        .map(|bytes| bytes[..bytes.len() - CRC_BYTES].to_vec())
        .collect()
}

/// Returns two payloads and a tail for [`raft_log`].
pub fn raft_log_sample() -> [Vec<u8>; 3] {
    let (start, delta) = (
        frame::encode_start(1, &whole()),
        frame::encode_delta(0, &step()),
    );
    [
        start[HEADER_LEN + FRAME_FIXED..].to_vec(),
        delta[FRAME_FIXED..].to_vec(),
        delta,
    ]
}

fn base() -> Snapshot {
    Snapshot {
        log_id: LogId { index: 4, term: 2 },
        members: Members {
            voters: vec![BrokerId(1), BrokerId(2)],
            learners: vec![BrokerId(3)],
        },
        state: Bytes::from_static(b"state"),
    }
}

/// Entries 5 to 7, one of each kind.
fn entries() -> Vec<Entry> {
    let command = Body::Command {
        ticket: 9,
        payload: Bytes::from_static(b"do"),
    };
    let change = Body::Change(Change::AddVoter(BrokerId(3)));
    (5..)
        .zip([(2, Body::Empty), (2, command), (3, change)])
        .map(|(index, (term, body))| Entry { index, term, body })
        .collect()
}

pub(crate) fn messages() -> Vec<Message> {
    let (after, commit) = (LogId { index: 4, term: 2 }, LogId { index: 3, term: 1 });
    let vote = |kind| Content::Vote {
        last: after,
        commit,
        kind,
        incarnation: 0x0102_0304_0506_0708,
    };
    let voted = |is_pre_vote, granted| Content::VoteResponse {
        is_pre_vote,
        granted,
        commit,
    };
    let contents = [
        Content::Append {
            after,
            commit: 3,
            entries: entries(),
        },
        Content::AppendAccepted {
            index: 7,
            commit: 4,
        },
        Content::AppendRejected {
            index: 7,
            commit: 3,
            hint: after,
        },
        vote(VoteKind::PreVote),
        vote(VoteKind::Vote),
        vote(VoteKind::Transfer),
        voted(true, true),
        voted(false, false),
        Content::Snapshot(base()),
        Content::Heartbeat {
            commit: 3,
            sent_us: 9,
        },
        Content::HeartbeatResponse { sent_us: 9 },
        Content::TimeoutNow,
    ];
    let message = |content| Message { term: 3, content };
    contents.into_iter().map(message).collect()
}

pub(crate) fn whole() -> FullState {
    FullState {
        hard: HardState {
            term: 3,
            vote: Some(BrokerId(2)),
            commit: 5,
        },
        base: base(),
        entries: entries(),
    }
}

pub(crate) fn step() -> Delta {
    Delta {
        hard: whole().hard,
        first: 5,
        entries: entries(),
    }
}
