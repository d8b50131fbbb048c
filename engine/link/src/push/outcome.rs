//! What the other cluster did with a batch.

use highwater_protocol_admin::links::LinkProblem;

/// The result of one attempt to send a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Acknowledged,
    /// Not appended, because of its size or one of its records.
    Rejected {
        reason: String,
        cause: Cause,
    },
    /// Not appended, because the broker expects another sequence number or producer.
    OutOfSequence(Failure),
    /// Not appended, now or earlier, and never will be: its routing epoch has ended.
    Misplaced(Failure),
    /// Not appended, for a reason that applies to any batch.
    NotAppended(Failure),
    /// It may have been appended, or may still be.
    Unknown(Failure),
}

/// Why a batch is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Size,
    /// The record's index in the batch, if the broker names it. It is only a hint.
    Record(Option<usize>),
}

/// Why a remote partition accepts no batch now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) problem: LinkProblem,
    /// Whether its leader did not respond at all.
    pub(super) is_unreachable: bool,
}
