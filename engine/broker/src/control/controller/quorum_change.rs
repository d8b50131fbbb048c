//! Changes of the voters that an operator causes, which must leave a live majority.

use std::time::Duration;

use highwater_metadata::Metadata;
use highwater_quorum::{Change, ChangeError, Member};
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{Runtime, interval};
use highwater_types::BrokerId;

/// How long a voter change waits for heartbeat responses.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the membership of the quorum was not changed.
#[derive(Debug, thiserror::Error)]
pub enum QuorumChangeError {
    /// An operator must act.
    #[error(
        "node {0} is not responding, and too few voters would remain to elect a controller: start \
         it first, or remove it if it is permanently gone"
    )]
    NoLiveMajority(BrokerId),
    /// The quorum rejected the change, or its outcome is unknown.
    #[error(transparent)]
    Quorum(#[from] ChangeError),
}

/// Applies `change` on the controller. If it removes the controller, leadership is transferred instead.
///
/// # Errors
/// [`QuorumChangeError`].
pub fn change_quorum<'a>(
    runtime: &'a Runtime,
    metadata: &'a Metadata,
    change: Change,
) -> LocalBoxFuture<'a, Result<(), QuorumChangeError>> {
    Box::pin(async move {
        check_live_majority(runtime, metadata, change).await?;
        let quorum = metadata.quorum();
        let changed = quorum.change(change).await;
        if changed == Err(ChangeError::Transfer) {
            let status = quorum.status();
            let others = status
                .members
                .iter()
                .filter(|member| member.is_voter && Some(member.id) != status.leader);
            if let Some(successor) = others.max_by_key(|member| member.matched) {
                quorum.transfer(successor.id);
            }
        }
        Ok(changed?)
    })
}

/// Demotes one voter to learner when only two nodes remain, because a quorum of two voters needs
/// both nodes and both disks. The learner requests promotion again once a third node joins.
///
/// # Errors
/// [`QuorumChangeError`].
pub async fn demote_second_voter(
    runtime: &Runtime,
    metadata: &Metadata,
) -> Result<(), QuorumChangeError> {
    let members = metadata.quorum().status().members;
    let me = metadata.broker();
    if let [first, second] = members[..]
        && first.is_voter
        && second.is_voter
    {
        let other = if first.id == me { second.id } else { first.id };
        change_quorum(runtime, metadata, Change::Remove(other)).await?;
        change_quorum(runtime, metadata, Change::AddLearner(other)).await?;
    }
    Ok(())
}

/// Waits until a majority of the voters after `change` has responded to a new heartbeat. Otherwise
/// the old voters could commit a change that leaves no live majority, which could not be undone.
async fn check_live_majority(
    runtime: &Runtime,
    metadata: &Metadata,
    change: Change,
) -> Result<(), QuorumChangeError> {
    let (id, becomes_voter) = match change {
        Change::AddVoter(id) => (id, true),
        Change::Remove(id) => (id, false),
        Change::AddLearner(_) => return Ok(()),
    };
    let me = metadata.broker();
    let began = runtime.mono();
    loop {
        let status = metadata.quorum().status();
        let (responsive, unresponsive): (Vec<Member>, Vec<Member>) = status
            .members
            .iter()
            .filter(|member| {
                if member.id == id {
                    becomes_voter
                } else {
                    member.is_voter
                }
            })
            .partition(|member| member.id == me || member.last_contact > Some(began));
        // The quorum itself rejects a change on a non-leader, and the removal of the last voter.
        if responsive.len() > unresponsive.len()
            || unresponsive.is_empty()
            || status.leader != Some(me)
        {
            return Ok(());
        }
        if runtime.mono() >= began + LIVENESS_TIMEOUT {
            return Err(QuorumChangeError::NoLiveMajority(unresponsive[0].id));
        }
        runtime.sleep(interval::RETRY).await;
    }
}
