//! Converts entries and messages to and from the types of raft-rs. raft-rs's own encoding is never
//! used on disk or on the network.

use ::raft::eraftpb::{self, ConfChange, ConfChangeType, ConfState, EntryType, MessageType};
use ::raft::{CAMPAIGN_TRANSFER, INVALID_ID};
use bytes::Bytes;
use highwater_codec::{Field, Input};
use highwater_types::BrokerId;

use crate::codec;
use crate::consensus::Command;
use crate::entry::{Body, Entry, HardState, LogId, Snapshot};
use crate::members::{Change, Members};
use crate::message::{Content, Envelope, Message, VoteKind};

/// raft-rs reserves id 0 for "no node", and 0 is a valid broker id, so raft ids are one higher.
pub(super) fn raft_id(id: BrokerId) -> u64 {
    u64::from(id.0) + 1
}

pub(super) fn broker(id: u64) -> Option<BrokerId> {
    let id = u32::try_from(id.checked_sub(1)?).expect("every raft id belongs to a broker id");
    Some(BrokerId(id))
}

fn brokers(ids: &[u64]) -> Vec<BrokerId> {
    let mut ids: Vec<BrokerId> = ids.iter().filter_map(|id| broker(*id)).collect();
    ids.sort_unstable();
    ids
}

pub(super) fn raft_hard_state(hard: HardState) -> eraftpb::HardState {
    eraftpb::HardState {
        term: hard.term,
        vote: hard.vote.map_or(INVALID_ID, raft_id),
        commit: hard.commit,
        ..Default::default()
    }
}

pub(super) fn conf_state(members: &Members) -> ConfState {
    ConfState {
        voters: members.voters.iter().copied().map(raft_id).collect(),
        learners: members.learners.iter().copied().map(raft_id).collect(),
        ..Default::default()
    }
}

pub(super) fn conf_change(change: Change) -> ConfChange {
    let (change_type, id) = match change {
        Change::AddLearner(id) => (ConfChangeType::AddLearnerNode, id),
        Change::AddVoter(id) => (ConfChangeType::AddNode, id),
        Change::Remove(id) => (ConfChangeType::RemoveNode, id),
    };
    ConfChange {
        change_type,
        node_id: raft_id(id),
        ..Default::default()
    }
}

pub(super) fn raft_command(command: Command) -> eraftpb::Entry {
    eraftpb::Entry {
        data: command.payload,
        context: Bytes::copy_from_slice(&command.ticket.to_be_bytes()),
        ..Default::default()
    }
}

/// A membership change carries our own encoding in `context`. raft-rs's encoding, in `data`, is
/// read only by the leader that proposes the change.
pub(super) fn raft_entry(entry: &Entry) -> eraftpb::Entry {
    let mut raft = match &entry.body {
        Body::Empty => eraftpb::Entry::default(),
        Body::Command { ticket, payload } => raft_command(Command {
            ticket: *ticket,
            payload: payload.clone(),
        }),
        Body::Change(change) => eraftpb::Entry {
            entry_type: EntryType::EntryConfChange,
            context: codec::change_bytes(*change),
            ..Default::default()
        },
    };
    (raft.index, raft.term) = (entry.index, entry.term);
    raft
}

pub(super) fn entry_of(raft: &eraftpb::Entry) -> Entry {
    let body = match raft.entry_type {
        EntryType::EntryNormal if raft.context.is_empty() => Body::Empty,
        EntryType::EntryNormal => Body::Command {
            ticket: u64::from_be_bytes(raft.context[..].try_into().expect("a ticket")),
            payload: raft.data.clone(),
        },
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
            let change = Input::decode(raft.context.clone(), Field::take);
            Body::Change(change.expect("a valid membership change"))
        }
    };
    let (index, term) = (raft.index, raft.term);
    Entry { index, term, body }
}

pub(super) fn raft_snapshot(base: Snapshot) -> eraftpb::Snapshot {
    let mut snapshot = eraftpb::Snapshot {
        data: base.state,
        ..Default::default()
    };
    let metadata = snapshot.mut_metadata();
    (metadata.index, metadata.term) = (base.log_id.index, base.log_id.term);
    metadata.set_conf_state(conf_state(&base.members));
    snapshot
}

pub(super) fn snapshot_of(snapshot: &eraftpb::Snapshot) -> Snapshot {
    let metadata = snapshot.get_metadata();
    let members = metadata.get_conf_state();
    Snapshot {
        log_id: LogId {
            index: metadata.index,
            term: metadata.term,
        },
        members: Members {
            voters: brokers(&members.voters),
            learners: brokers(&members.learners),
        },
        state: snapshot.data.clone(),
    }
}

pub(super) fn raft_message(from: BrokerId, to: BrokerId, message: Message) -> eraftpb::Message {
    let mut raft = eraftpb::Message {
        from: raft_id(from),
        to: raft_id(to),
        term: message.term,
        ..Default::default()
    };
    raft.msg_type = match message.content {
        Content::Append {
            after,
            commit,
            entries,
        } => {
            (raft.index, raft.log_term, raft.commit) = (after.index, after.term, commit);
            let entries: Vec<_> = entries.iter().map(raft_entry).collect();
            raft.set_entries(entries.into());
            MessageType::MsgAppend
        }
        Content::AppendAccepted { index, commit } => {
            (raft.index, raft.commit) = (index, commit);
            MessageType::MsgAppendResponse
        }
        Content::AppendRejected {
            index,
            commit,
            hint,
        } => {
            (raft.index, raft.commit, raft.reject) = (index, commit, true);
            (raft.reject_hint, raft.log_term) = (hint.index, hint.term);
            MessageType::MsgAppendResponse
        }
        Content::Vote {
            last, commit, kind, ..
        } => {
            (raft.index, raft.log_term) = (last.index, last.term);
            (raft.commit, raft.commit_term) = (commit.index, commit.term);
            if kind == VoteKind::Transfer {
                raft.context = Bytes::from_static(CAMPAIGN_TRANSFER);
            }
            match kind {
                VoteKind::PreVote => MessageType::MsgRequestPreVote,
                VoteKind::Vote | VoteKind::Transfer => MessageType::MsgRequestVote,
            }
        }
        Content::VoteResponse {
            is_pre_vote,
            granted,
            commit,
        } => {
            raft.reject = !granted;
            (raft.commit, raft.commit_term) = (commit.index, commit.term);
            if is_pre_vote {
                MessageType::MsgRequestPreVoteResponse
            } else {
                MessageType::MsgRequestVoteResponse
            }
        }
        Content::Snapshot(base) => {
            raft.set_snapshot(raft_snapshot(base));
            MessageType::MsgSnapshot
        }
        Content::Heartbeat { commit, sent_us } => {
            // raft-rs echoes a heartbeat's context in the response.
            raft.context = Bytes::copy_from_slice(&sent_us.to_be_bytes());
            raft.commit = commit;
            MessageType::MsgHeartbeat
        }
        Content::HeartbeatResponse { .. } => MessageType::MsgHeartbeatResponse,
        Content::TimeoutNow => MessageType::MsgTimeoutNow,
    };
    raft
}

pub(super) fn envelope_of(raft: eraftpb::Message) -> Envelope {
    let commit = LogId {
        index: raft.commit,
        term: raft.commit_term,
    };
    let last = LogId {
        index: raft.index,
        term: raft.log_term,
    };
    let content = match raft.msg_type {
        MessageType::MsgAppend => Content::Append {
            after: last,
            commit: raft.commit,
            entries: raft.entries.iter().map(entry_of).collect(),
        },
        MessageType::MsgAppendResponse if raft.reject => Content::AppendRejected {
            index: raft.index,
            commit: raft.commit,
            hint: LogId {
                index: raft.reject_hint,
                term: raft.log_term,
            },
        },
        MessageType::MsgAppendResponse => Content::AppendAccepted {
            index: raft.index,
            commit: raft.commit,
        },
        MessageType::MsgRequestPreVote => Content::Vote {
            last,
            commit,
            kind: VoteKind::PreVote,
            // `Task::send` fills this in from the state machine.
            incarnation: 0,
        },
        MessageType::MsgRequestVote => Content::Vote {
            last,
            commit,
            kind: if raft.context.is_empty() {
                VoteKind::Vote
            } else {
                VoteKind::Transfer
            },
            incarnation: 0,
        },
        kind @ (MessageType::MsgRequestPreVoteResponse | MessageType::MsgRequestVoteResponse) => {
            Content::VoteResponse {
                is_pre_vote: kind == MessageType::MsgRequestPreVoteResponse,
                granted: !raft.reject,
                commit,
            }
        }
        MessageType::MsgSnapshot => Content::Snapshot(snapshot_of(raft.get_snapshot())),
        MessageType::MsgHeartbeat => Content::Heartbeat {
            commit: raft.commit,
            // `Task::send` fills in the time.
            sent_us: 0,
        },
        MessageType::MsgHeartbeatResponse => Content::HeartbeatResponse {
            sent_us: raft.context[..].try_into().map_or(0, u64::from_be_bytes),
        },
        MessageType::MsgTimeoutNow => Content::TimeoutNow,
        other => unreachable!("{other:?} is never sent: only a leader is given such requests"),
    };
    Envelope {
        to: broker(raft.to).expect("every receiver is a broker"),
        message: Message {
            term: raft.term,
            content,
        },
    }
}
