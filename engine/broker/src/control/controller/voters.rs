//! Quorum membership on the controller: adds learners, promotes them to voters, and rejects
//! duplicate node ids.

use std::time::Duration;

use highwater_protocol_peer::{Join, PeerRejection, Response};
use highwater_quorum::{Change, ChangeError, Member};
use highwater_runtime::{info, warn};
use highwater_types::BrokerId;

use crate::base::context::BrokerContext;
use crate::base::peer::{Caller, Probe};
use crate::control::controller::requests::commit_rejection;
use crate::control::controller::{PROBE_LIMIT, TEXT_MAX};

/// A member that the controller heard from within this time counts as alive.
const LIVENESS_WINDOW: Duration = Duration::from_secs(5);

/// Returns a rejection if another process with the node id of `from` responds at the known
/// address.
///
/// `from` was then started with a copy of that node's settings and must not replace it. The
/// copy may even contain that node's own address, so comparing addresses is not enough.
pub(super) async fn reject_duplicate_id(
    ctx: &BrokerContext,
    from: &Caller,
) -> Result<(), PeerRejection> {
    if let Some(peers) = &ctx.peers
        && let Some(known) = peers.address(from.node)
        && from.node != ctx.metadata.broker()
        && let Probe::Alive { incarnation } = peers.probe(from.node, PROBE_LIMIT).await
        && incarnation != from.incarnation
    {
        return Err(PeerRejection::Impossible(format!(
            "node {} is already running at {known}: start this node with a unique node id",
            from.node
        )));
    }
    Ok(())
}

/// Returns a rejection if `node` was decommissioned.
pub(super) fn reject_decommissioned(
    ctx: &BrokerContext,
    node: BrokerId,
) -> Result<(), PeerRejection> {
    if ctx.metadata.state().is_decommissioned(node) {
        return Err(PeerRejection::Impossible(format!(
            "broker {node} was decommissioned: stop it. It can rejoin with an empty data directory"
        )));
    }
    Ok(())
}

/// Adds `node` to the quorum as a learner unless it is already a member.
///
/// A non-member receives no metadata and cannot detect that. It may be missing because a
/// membership change was interrupted, or because an operator removed it.
///
/// # Errors
/// Another membership change is in progress, or this node is no longer the controller. `node`
/// is then still not a member.
pub(super) async fn ensure_member(ctx: &BrokerContext, node: BrokerId) -> Result<(), ChangeError> {
    let quorum = ctx.metadata.quorum();
    let members = quorum.status().members;
    if ctx.metadata.is_controller() && members.iter().all(|member| member.id != node) {
        quorum.change(Change::AddLearner(node)).await?;
    }
    Ok(())
}

/// Handles [`Join`]: adds a node with an empty data directory to the quorum as a learner,
/// or promotes a learner to voter (`join.voter`).
///
/// An existing member that joins with an empty data directory, or with an old copy of one, has
/// lost its disk. It is removed first, because it may have lost votes and entries that a
/// majority relies on.
pub(super) async fn handle_join(ctx: &BrokerContext, from: &Caller, join: &Join) -> Response<Join> {
    let (node, address) = (join.node, join.address.as_str());
    if !ctx.metadata.is_controller() {
        return Err(PeerRejection::NotController(ctx.metadata.controller()));
    }
    let Some(peers) = &ctx.peers else {
        let reason = "this is a single-node broker: start it with --internal to let others join";
        return Err(PeerRejection::Impossible(reason.to_owned()));
    };
    if node != from.node || address.len() > TEXT_MAX {
        let reason =
            format!("a node must use its own id and an address of at most {TEXT_MAX} bytes");
        return Err(PeerRejection::Impossible(reason));
    }
    reject_duplicate_id(ctx, from).await?;
    let is_decommissioning = ctx.metadata.state().decommissioning().contains(&node);
    if !join.voter && !is_decommissioning && ctx.metadata.state().is_decommissioned(node) {
        ctx.metadata
            .release_broker_id(node)
            .await
            .map_err(commit_rejection)?;
    }
    reject_decommissioned(ctx, node)?;
    peers.set_address(node, address);
    if !join.voter && ctx.metadata.state().broker(node).is_some() {
        // Must be committed before the node can register. Otherwise its replicas might stay in
        // the ISR or ELR.
        if let Err(error) = ctx.metadata.record_lost_disk(node, address).await {
            return Err(commit_rejection(error));
        }
    }
    let quorum = ctx.metadata.quorum();
    let members = quorum.status().members;
    let member = members.iter().find(|member| member.id == node);
    let changes: &[Change] = match member {
        None => &[Change::AddLearner(node)],
        Some(member)
            if join.voter
                && !member.is_voter
                && !is_decommissioning
                && may_promote(node, &members, ctx.runtime.mono()) =>
        {
            &[Change::AddVoter(node)]
        }
        Some(_) if join.voter => &[],
        // Already added, and has replicated nothing yet.
        Some(member) if !member.is_voter && member.matched.unwrap_or(0) == 0 => &[],
        Some(_) => {
            warn!(
                ctx.runtime,
                broker = node.0,
                "node {node} rejoined after losing its data"
            );
            &[Change::Remove(node), Change::AddLearner(node)]
        }
    };
    for change in changes {
        if let Err(error) = quorum.change(*change).await {
            return Err(membership_rejection(&error));
        }
    }
    match changes.last() {
        Some(Change::AddVoter(_)) => {
            info!(ctx.runtime, broker = node.0, "node {node} is now a voter")
        }
        Some(_) => info!(
            ctx.runtime,
            broker = node.0,
            "node {node} joined the cluster"
        ),
        None => {}
    }
    Ok(())
}

/// Whether `node` may be promoted to voter.
///
/// Two voters can commit only while both are up, so a single voter accepts a second one only if a
/// third node is alive, which will soon request promotion too.
fn may_promote(node: BrokerId, members: &[Member], now: Duration) -> bool {
    let mut others = members.iter().filter(|member| member.id != node);
    let is_alive = |member: &Member| {
        member
            .last_contact
            .is_some_and(|received| now <= received + LIVENESS_WINDOW)
    };
    others.clone().filter(|member| member.is_voter).count() > 1 || others.any(is_alive)
}

/// Maps a failed membership change to the rejection that the requesting node receives.
pub(super) fn membership_rejection(error: &ChangeError) -> PeerRejection {
    match error {
        ChangeError::NotLeader { leader } => PeerRejection::NotController(*leader),
        other => PeerRejection::unavailable(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_voter_is_promoted_only_if_a_third_node_is_alive() {
        let member = |id, is_voter, received: Option<u64>| Member {
            id: BrokerId(id),
            is_voter,
            matched: Some(1),
            last_contact: received.map(Duration::from_secs),
        };
        let (me, new) = (member(1, true, None), member(2, false, Some(99)));
        let may = |other: &[Member]| {
            let members = [&[me, new], other].concat();
            may_promote(new.id, &members, Duration::from_secs(100))
        };
        assert!(!may(&[]));
        assert!(!may(&[member(3, false, Some(50))]), "node 3 timed out");
        assert!(!may(&[member(3, false, None)]), "node 3 never connected");
        assert!(may(&[member(3, false, Some(98))]));
        assert!(
            may(&[member(3, true, None)]),
            "there are already two voters"
        );
    }
}
