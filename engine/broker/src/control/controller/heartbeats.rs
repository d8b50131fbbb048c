//! The controller's handlers for broker registrations and heartbeats.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::BrokerState;
use highwater_metadata::settings::ADDRESSES_MAX;
use highwater_metadata::state::{BrokerFlags, Registration as MetadataRegistration};
use highwater_protocol_peer::{Heartbeat, HeartbeatAck, PeerRejection, Registration, Response};
use highwater_runtime::{info, warn};
use highwater_types::BrokerId;

use crate::base::peer::Caller;
use crate::control::controller::requests::{commit_rejection, level_rejection};
use crate::control::controller::sessions::{HeartbeatStatus, MetadataIndexes};
use crate::control::controller::voters::{
    ensure_member, membership_rejection, reject_decommissioned, reject_duplicate_id,
};
use crate::control::controller::{Controller, TEXT_MAX};

/// How the controller treats a broker whose disk does not write the metadata.
///
/// Such a broker does not learn which leaderships it gains or loses. So the controller first stops
/// renewing its lease, and elects other leaders only after the lease has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DiskStallAction {
    None,
    StopLeaseRenewal,
    /// The lease is still not renewed, and the broker is treated as if it were shutting down.
    MoveLeaderships,
}

impl Controller {
    /// Handles [`Registration`]. The broker stays fenced until it has caught up.
    pub(super) async fn handle_registration(
        &self,
        from: &Caller,
        request: Registration,
    ) -> Response<Registration> {
        let ctx = &self.ctx;
        validate_registration(from, &request)?;
        if request.node != ctx.metadata.broker() && !ctx.is_registered(&ctx.local_caller()) {
            // This controller has not registered its own incarnation yet. The metadata still shows
            // its replicas as of the previous incarnation, but its logs may have lost records
            // since.
            return Err(PeerRejection::NotController(None));
        }
        ctx.metadata
            .check_levels(request.release.levels)
            .await
            .map_err(level_rejection)?;
        reject_duplicate_id(ctx, from).await?;
        reject_decommissioned(ctx, request.node)?;
        let (timeout, now) = (ctx.session_timeout(), ctx.runtime.mono());
        if self.sessions.lock().is_superseded(&request, timeout, now) {
            let reason = "another incarnation of this node has an active session".to_owned();
            return Err(PeerRejection::Unavailable(reason));
        }
        if let Some(peers) = &ctx.peers
            && !request.address.is_empty()
            && request.node != ctx.metadata.broker()
        {
            peers.set_address(request.node, &request.address);
        }
        let registration = MetadataRegistration {
            broker: BrokerState {
                id: request.node,
                incarnation: request.incarnation,
                endpoints: request.endpoints,
                address: request.address,
                rack: request.rack,
                release: request.release,
                fenced: true,
                leaving: false,
            },
            clean: request.clean,
            is_unverified: request.is_unverified,
            earlier_incarnations: request.earlier_incarnations,
            deletion_inputs: request.deletion_inputs.into(),
        };
        // A registered broker that is not a quorum member would never receive metadata.
        let added = ensure_member(ctx, request.node).await;
        added.map_err(|error| membership_rejection(&error))?;
        let registered = ctx.metadata.register(&registration).await;
        let index = registered.map_err(level_rejection)?;
        let now = ctx.runtime.mono();
        self.sessions
            .lock()
            .register(request.node, request.incarnation, index, now);
        Ok(index)
    }

    /// Handles [`Heartbeat`], and commits a change if the broker's fenced or leaving state
    /// changes. A broker is unfenced here, once it has applied its registration or its fencing. The
    /// response reports whether the lease is renewed and whether the broker may shut down.
    pub(super) async fn handle_heartbeat(
        self: &Arc<Self>,
        heartbeat: Heartbeat,
    ) -> Response<Heartbeat> {
        let ctx = &self.ctx;
        let state = ctx.metadata.state();
        let broker = state.broker(heartbeat.node).cloned();
        let Some(broker) = broker.filter(|broker| broker.incarnation == heartbeat.incarnation)
        else {
            return Err(PeerRejection::StaleIncarnation);
        };
        drop(state);
        self.activate_sessions();
        let session = self.record_heartbeat(heartbeat);
        // If this fails, the next heartbeat retries it.
        let _ = ensure_member(ctx, heartbeat.node).await;
        let was_unresponsive =
            ctx.metadata.mark_responsive(heartbeat.node) || session.was_unresponsive;
        // While the broker is being fenced, its heartbeats neither unfence it nor renew its lease.
        let fenced = (broker.fenced || session.is_being_fenced) && !session.has_caught_up;
        let stall_action = self.disk_stall_action(session.stalled_for);
        let leaving = heartbeat.leaving || stall_action == DiskStallAction::MoveLeaderships;
        if stall_action == DiskStallAction::MoveLeaderships && !broker.leaving {
            self.log_disk_stall(heartbeat.node, session.stalled_for);
        }
        if leaving && !broker.leaving {
            self.mark_unresponsive_brokers();
        }
        if heartbeat.leaving && !broker.leaving {
            self.log_broker_status(
                heartbeat.node,
                "is shutting down: moving its leaderships away",
            );
        } else if broker.fenced && !fenced {
            self.log_broker_status(heartbeat.node, "is unfenced");
        }
        let committed = if broker.fenced != fenced || broker.leaving != leaving {
            ctx.metadata
                .change_broker(heartbeat.node, BrokerFlags { fenced, leaving })
                .await
        } else if was_unresponsive {
            // Elections may have waited until this broker was known to be alive.
            ctx.metadata.update_leaders_and_isrs(heartbeat.node).await
        } else {
            Ok(())
        };
        if let Err(error) = committed {
            // Elections may still be pending. Treat the next heartbeat as the first one, so that it
            // retries them.
            self.sessions.lock().mark_unresponsive(heartbeat.node);
            return Err(commit_rejection(error));
        }
        // A new controller may have fenced this broker already, so this one must not renew its
        // lease. The controller's own lease needs contact with a majority anyway.
        let is_own = heartbeat.node == ctx.metadata.broker();
        if (!is_own || heartbeat.leaving) && !ctx.metadata.is_still_controller().await {
            return Err(PeerRejection::NotController(None));
        }
        // A broker that has not applied the loss of a leadership still acts as that leader.
        let has_unapplied_leader_change =
            (ctx.metadata).is_deposed_after(heartbeat.node, heartbeat.published);
        Ok(HeartbeatAck {
            is_lease_denied: fenced
                || stall_action != DiskStallAction::None
                || has_unapplied_leader_change,
            may_leave: heartbeat.leaving && !ctx.metadata.has_movable_leaders(heartbeat.node),
        })
    }

    /// Records the heartbeat in the broker's session, and wakes the tasks that wait for metadata
    /// propagation.
    fn record_heartbeat(&self, heartbeat: Heartbeat) -> HeartbeatStatus {
        let status = self.ctx.metadata.quorum().status();
        let mut members = status.members.iter();
        let member = members.find(|member| member.id == heartbeat.node);
        // A broker that is not a quorum member yet is sent no metadata, so its disk is not behind.
        let written = member.and_then(|member| member.matched);
        let written = written.unwrap_or(u64::MAX);
        let now = self.ctx.runtime.mono();
        let indexes = MetadataIndexes {
            written,
            commit: status.commit,
            applied: self.ctx.metadata.applied(),
        };
        let session = (self.sessions.lock()).record_heartbeat(&heartbeat, indexes, now);
        for waiter in self.propagation_waiters.lock().drain(..) {
            // The waiter may have timed out.
            let _ = waiter.send(());
        }
        session
    }

    /// Decides how to treat a broker whose disk has written no metadata for `stalled_for`.
    fn disk_stall_action(&self, stalled_for: Duration) -> DiskStallAction {
        let settings = self.ctx.settings();
        let lag_max = Duration::from_millis(settings.replica_lag_ms_max);
        let session = Duration::from_millis(settings.session_timeout_ms);
        // The broker keeps leading until its lease expires, up to one session timeout later. That
        // should not exceed the time for which other leaders keep it in the ISR (`lag_max`).
        let stop_renewal_after = lag_max.saturating_sub(session).max(lag_max / 2);
        if stalled_for > lag_max + session {
            DiskStallAction::MoveLeaderships
        } else if stalled_for > stop_renewal_after {
            DiskStallAction::StopLeaseRenewal
        } else {
            DiskStallAction::None
        }
    }

    fn log_disk_stall(&self, broker: BrokerId, stalled_for: Duration) {
        self.ctx.runtime.mark("broker.disk-stalled");
        warn!(
            self.ctx.runtime,
            broker = broker.0,
            "the disk of broker {broker} has written no metadata for {} s: moving its leaderships \
             away until it recovers",
            stalled_for.as_secs()
        );
    }

    fn log_broker_status(&self, broker: BrokerId, status: &str) {
        info!(
            self.ctx.runtime,
            broker = broker.0,
            "broker {broker} {status}"
        );
    }
}

/// Rejects a registration for another node, or with fields that are too large for the metadata.
fn validate_registration(from: &Caller, request: &Registration) -> Result<(), PeerRejection> {
    if request.node != from.node || request.incarnation != from.incarnation {
        let reason = "a node can only register itself".to_owned();
        return Err(PeerRejection::Impossible(reason));
    }
    let is_long = |text: &String| text.len() > TEXT_MAX;
    let mut endpoints = request.endpoints.iter();
    if endpoints.len() > ADDRESSES_MAX
        || endpoints.any(|endpoint| is_long(&endpoint.listener) || is_long(&endpoint.host))
        || is_long(&request.address)
        || is_long(&request.release.version)
        || request.rack.as_ref().is_some_and(is_long)
    {
        let reason = format!(
            "there are more than {ADDRESSES_MAX} listeners, or a listener name, host, address, \
             rack or version is longer than {TEXT_MAX} bytes"
        );
        return Err(PeerRejection::Impossible(reason));
    }
    Ok(())
}
