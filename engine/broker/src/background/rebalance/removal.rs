//! Removes decommissioned brokers from the quorum and the metadata, once they have no replicas.
//!
//! A broker loses its vote first, because a controller must be registered. It is then unregistered
//! while it is a learner, so that it learns of that. Each step follows from the current state, so a
//! new controller continues wherever the previous one stopped.

use std::time::Duration;

use highwater_protocol_peer::{HasMqttClients, PeerRejection};
use highwater_quorum::{Change, Member};
use highwater_types::{BrokerId, plant};

use crate::base::context::BrokerContext;
use crate::control::controller::quorum_change::{change_quorum, demote_second_voter};
use crate::control::controller::requests::commit_rejection;

/// A member that has responded within this time counts as alive.
const LIVENESS_WINDOW: Duration = Duration::from_secs(1);

/// The next step towards a quorum in which no removed broker votes.
#[derive(Debug, PartialEq, Eq)]
enum VoterStep {
    Change(Change),
    TransferLeadership(BrokerId),
    AwaitMajority,
}

/// Takes the next step. Returns whether all of `removed` are gone.
pub(super) async fn step(ctx: &BrokerContext, removed: &[BrokerId]) -> Result<bool, PeerRejection> {
    let (metadata, me, now) = (&ctx.metadata, ctx.metadata.broker(), ctx.runtime.mono());
    let members = metadata.quorum().status().members;
    let is_alive = |member: &Member| {
        member.id == me
            || member
                .last_contact
                .is_some_and(|at| now <= at + LIVENESS_WINDOW)
    };
    let step = voter_step(&members, removed, me, is_alive);
    plant!("decommission-keeps-voter" => let step = step.filter(|_| removed.contains(&me)));
    let registered = removed
        .iter()
        .find(|id| !metadata.state().is_decommissioned(**id));
    match (step, registered) {
        (Some(VoterStep::Change(next)), _) => {
            ctx.runtime.mark("decommission.changing-voters");
            change(ctx, next).await?;
        }
        (Some(VoterStep::TransferLeadership(successor)), _) => {
            ctx.runtime.mark("decommission.controller");
            metadata.quorum().transfer(successor);
        }
        (Some(VoterStep::AwaitMajority), _) => {
            let why = "no majority of the remaining voters responds: start them";
            return Err(PeerRejection::unavailable(why));
        }
        (None, Some(&id)) => {
            // An unregistered broker would lose its clients at once, and their wills would be published.
            if let Some(peers) = ctx
                .peers
                .as_ref()
                .filter(|_| metadata.state().is_unfenced(id))
                && let Ok(Ok(true)) = peers.call(id, HasMqttClients {}, LIVENESS_WINDOW).await
            {
                return Err(PeerRejection::Unavailable(format!(
                    "broker {id} is moving its MQTT clients away, at mqtt.drain.clients.per.second"
                )));
            }

            if metadata.state().is_unfenced(id) && members.iter().all(|member| member.id != id) {
                change(ctx, Change::AddLearner(id)).await?;
            }
            ctx.runtime.mark("decommission.unregistering");
            metadata.decommission(id).await.map_err(commit_rejection)?;
        }
        (None, None) => {
            remove_learners(ctx).await?;
            demote_second_voter(&ctx.runtime, metadata)
                .await
                .map_err(PeerRejection::unavailable)?;
            return Ok(true);
        }
    }
    Ok(false)
}

/// Removes the learners that are decommissioned. A request that was handled concurrently with the
/// removal can add one again, so this also runs periodically.
pub(super) async fn remove_learners(ctx: &BrokerContext) -> Result<(), PeerRejection> {
    for member in ctx.metadata.quorum().status().members {
        if !member.is_voter && ctx.metadata.state().is_decommissioned(member.id) {
            let removed = ctx
                .metadata
                .quorum()
                .change(Change::Remove(member.id))
                .await;
            removed.map_err(PeerRejection::unavailable)?;
        }
    }
    Ok(())
}

async fn change(ctx: &BrokerContext, change: Change) -> Result<(), PeerRejection> {
    change_quorum(&ctx.runtime, &ctx.metadata, change)
        .await
        .map_err(PeerRejection::unavailable)
}

/// Learners are promoted first if fewer than three voters would remain, or none in a smaller cluster.
fn voter_step(
    members: &[Member],
    removed: &[BrokerId],
    controller: BrokerId,
    is_alive: impl Fn(&Member) -> bool,
) -> Option<VoterStep> {
    let (leaving, remaining): (Vec<&Member>, Vec<_>) = members
        .iter()
        .partition(|member| removed.contains(&member.id));
    // Removing a live voter before a dead one could cost the majority.
    let next = leaving
        .into_iter()
        .filter(|member| member.is_voter)
        .min_by_key(|member| is_alive(member))?;
    let voters_min = if remaining.len() >= 3 { 3 } else { 1 };
    let (voters, learners): (Vec<&Member>, Vec<_>) =
        remaining.into_iter().partition(|member| member.is_voter);
    if voters.len() < voters_min
        && let Some(learner) = learners.iter().find(|learner| is_alive(learner))
    {
        return Some(VoterStep::Change(Change::AddVoter(learner.id)));
    }
    let live = Vec::from_iter(voters.iter().filter(|voter| is_alive(voter)));
    let successor = live.iter().max_by_key(|voter| voter.matched);
    Some(match successor.filter(|_| 2 * live.len() > voters.len()) {
        None => VoterStep::AwaitMajority,
        Some(successor) if removed.contains(&controller) => {
            VoterStep::TransferLeadership(successor.id)
        }
        Some(_) => VoterStep::Change(Change::Remove(next.id)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The step of controller 1 in a cluster of `size` nodes, of which the first `voters` vote.
    fn step_of(size: u32, voters: u32, removed: &[u32], dead: &[u32]) -> Option<VoterStep> {
        let member = |id| Member {
            id: BrokerId(id),
            is_voter: id <= voters,
            matched: None,
            last_contact: None,
        };
        let members = Vec::from_iter((1..=size).map(member));
        let removed = Vec::from_iter(removed.iter().copied().map(BrokerId));
        voter_step(&members, &removed, BrokerId(1), |member| {
            !dead.contains(&member.id.0)
        })
    }

    #[test]
    fn no_step_endangers_the_majority() {
        assert_eq!(
            step_of(3, 3, &[2, 3], &[3]),
            Some(VoterStep::Change(Change::Remove(BrokerId(3))))
        );
        assert_eq!(step_of(3, 3, &[2], &[3]), Some(VoterStep::AwaitMajority));
        assert_eq!(
            step_of(5, 5, &[1, 5], &[4]),
            Some(VoterStep::TransferLeadership(BrokerId(3)))
        );
    }

    #[test]
    fn a_learner_replaces_a_voter_that_is_needed() {
        let promote = |id| Some(VoterStep::Change(Change::AddVoter(BrokerId(id))));
        assert_eq!(step_of(2, 1, &[1], &[]), promote(2));
        assert_eq!(step_of(4, 3, &[3], &[]), promote(4));
        assert_eq!(step_of(4, 3, &[4], &[]), None);
    }
}
