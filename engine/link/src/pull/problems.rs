//! What the operator reads when a mirrored partition does not advance.

use highwater_protocol_admin::links::LinkProblem;
use highwater_protocol_kafka::batch::BatchError;
use highwater_protocol_kafka::batch::mirror::MirrorError;
use highwater_types::{Offset, PullStop};
use kafka_protocol::ResponseError;

/// The cause of [`PullStop::MissedTombstones`].
pub(crate) const MISSED_TOMBSTONES: &str = "the link was behind for longer than delete.retention.ms, so \
    this copy may have keys that the source has deleted";

pub(super) fn stopped(why: PullStop) -> LinkProblem {
    let cause = match why {
        PullStop::Truncated { offset } => format!(
            "the source has lost records that were copied, and may differ from this copy from offset \
             {offset} on"
        ),
        PullStop::Recreated => "the source's topic was deleted and created again".to_owned(),
        PullStop::HasOwnRecords => {
            "the partition has records that are not from the source".to_owned()
        }
        PullStop::MissedTombstones => MISSED_TOMBSTONES.to_owned(),
    };
    LinkProblem::lasting(format!(
        "stopped, because {cause}. Delete the topic here to copy it again, or keep it with \
         `highwater link promote --force`"
    ))
}

pub(super) fn bad_batch(offset: Offset, error: &MirrorError) -> LinkProblem {
    const DELETE: &str = "wait for its retention, or delete them there with DeleteRecords";
    LinkProblem::lasting(match error {
        MirrorError::Batch(BatchError::OldMagic(version)) => format!(
            "the source's records at offset {offset} have the message format v{version}, and a link \
             copies only v2. Use `highwater import` instead. To go on without these records, {DELETE}"
        ),
        MirrorError::InflatedTooLarge { .. } => format!(
            "cannot copy the source's batch at offset {offset}: {error}. Raise memory.limit, or the \
             broker's inflated.batch.bytes.max"
        ),
        error => format!(
            "cannot copy the source's batch at offset {offset}: {error}. If the source's replica is \
             corrupt, move the leadership to another one. To go on without these records, {DELETE}"
        ),
    })
}

/// The source has returned `error` for a topic or a partition.
pub(super) fn rejected(error: ResponseError) -> LinkProblem {
    use ResponseError as Code;
    match error {
        Code::TopicAuthorizationFailed => LinkProblem::lasting(
            "the source denies access: grant the link's user Read and Describe on the topic",
        ),
        Code::UnknownTopicOrPartition | Code::UnknownTopicId => missing("topic"),
        Code::CorruptMessage => LinkProblem::lasting(
            "the source's replica is corrupt: move the leadership there to another one",
        ),
        Code::OffsetOutOfRange => {
            LinkProblem::passing("the source's log does not have the position")
        }
        error if error.is_retriable() => {
            LinkProblem::passing(format!("the source responds with {error}; retrying"))
        }
        error => LinkProblem::lasting(format!(
            "the source responds with {error}: see the log of its leader"
        )),
    }
}

/// The source has no such "topic" or "partition".
pub(super) fn missing(what: &str) -> LinkProblem {
    LinkProblem::passing(format!(
        "the {what} does not exist at the source; its records here are kept"
    ))
}

pub(super) fn too_large(len: usize, max: usize) -> LinkProblem {
    LinkProblem::lasting(format!(
        "a batch of about {len} bytes does not fit in the {max} bytes that buffers may take. Raise \
         memory.limit"
    ))
}

pub(super) fn not_committed() -> LinkProblem {
    LinkProblem::passing(
        "waiting for the source's leader to commit the last copied offset, to compare the records",
    )
}

pub(super) fn no_leader() -> LinkProblem {
    LinkProblem::passing("the partition has no leader at the source")
}

pub(super) fn stale_epoch() -> LinkProblem {
    LinkProblem::passing(
        "the source reports an older leader epoch than before. If this lasts, it has lost its \
         metadata or created the topic again: delete the topic here to copy it again",
    )
}

pub(super) fn other_topic_id() -> LinkProblem {
    LinkProblem::passing(
        "the source reports another topic id; checking whether it was created again",
    )
}

pub(super) fn invalid_offsets() -> LinkProblem {
    LinkProblem::passing("the source reports offsets that are negative, or too high to be mirrored")
}
