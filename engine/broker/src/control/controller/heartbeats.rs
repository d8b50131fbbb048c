//! The controller's handlers for broker registrations and heartbeats.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::BrokerState;
use highwater_metadata::settings::ADDRESSES_MAX;
use highwater_metadata::state::Registration as Registered;
use highwater_protocol_peer::{Heartbeat, HeartbeatAck, PeerRejection, Registration, Response};
use highwater_runtime::{info, warn};

use crate::base::peer::Caller;
use crate::control::controller::requests::{commit_rejection, level_rejection};
use crate::control::controller::sessions::HeartbeatStatus;
use crate::control::controller::voters::{
    ensure_member, membership_rejection, reject_decommissioned, reject_duplicate_id,
};
use crate::control::controller::{Controller, TEXT_MAX};

impl Controller {
    /// Handles [`Registration`]. The broker stays fenced until it has caught up.
    pub(super) async fn handle_registration(
        &self,
        from: &Caller,
        asked: Registration,
    ) -> Response<Registration> {
        let ctx = &self.ctx;
        if asked.node != from.node || asked.incarnation != from.incarnation {
            let why = "a node can only register itself".to_owned();
            return Err(PeerRejection::Impossible(why));
        }
        let is_long = |text: &String| text.len() > TEXT_MAX;
        let mut endpoints = asked.endpoints.iter();
        if endpoints.len() > ADDRESSES_MAX
            || endpoints.any(|it| is_long(&it.listener) || is_long(&it.host))
            || is_long(&asked.address)
            || is_long(&asked.release.version)
            || asked.rack.as_ref().is_some_and(is_long)
        {
            let why = format!(
                "there are more than {ADDRESSES_MAX} listeners, or a listener name, host, address, \
                 rack or version is longer than {TEXT_MAX} bytes"
            );
            return Err(PeerRejection::Impossible(why));
        }
        if asked.node != ctx.metadata.broker() && !ctx.is_registered(&ctx.local_caller()) {
            // This controller has not registered its own incarnation yet. The metadata still shows
            // its replicas as of the previous incarnation, but its logs may have lost records
            // since.
            return Err(PeerRejection::NotController(None));
        }
        ctx.metadata
            .check_levels(asked.release.levels)
            .await
            .map_err(level_rejection)?;
        reject_duplicate_id(ctx, from).await?;
        reject_decommissioned(ctx, asked.node)?;
        let (timeout, now) = (ctx.session_timeout(), ctx.runtime.mono());
        if self.sessions.lock().is_superseded(&asked, timeout, now) {
            let why = "another incarnation of this node has an active session".to_owned();
            return Err(PeerRejection::Unavailable(why));
        }
        if let Some(peers) = &ctx.peers
            && !asked.address.is_empty()
            && asked.node != ctx.metadata.broker()
        {
            peers.set_address(asked.node, &asked.address);
        }
        let registration = Registered {
            broker: BrokerState {
                id: asked.node,
                incarnation: asked.incarnation,
                endpoints: asked.endpoints,
                address: asked.address,
                rack: asked.rack,
                release: asked.release,
                fenced: true,
                leaving: false,
            },
            clean: asked.clean,
            is_unverified: asked.is_unverified,
            earlier_incarnations: asked.after,
            deletion_inputs: asked.deletion_inputs.into(),
        };
        // A registered broker that is not a quorum member would never receive metadata.
        if let Err(error) = ensure_member(ctx, asked.node).await {
            return Err(membership_rejection(&error));
        }
        match ctx.metadata.register(&registration).await {
            Ok(index) => {
                let now = ctx.runtime.mono();
                self.sessions
                    .lock()
                    .register(asked.node, asked.incarnation, index, now);
                Ok(index)
            }
            Err(error) => Err(level_rejection(error)),
        }
    }

    /// Handles [`Heartbeat`], and commits a change if the broker's fenced or leaving state
    /// changes. The response reports whether the lease is renewed and whether the broker may shut
    /// down.
    pub(super) async fn handle_heartbeat(
        self: &Arc<Self>,
        heartbeat: Heartbeat,
    ) -> Response<Heartbeat> {
        let ctx = &self.ctx;
        let state = ctx.metadata.state();
        let known = state.broker(heartbeat.node).cloned();
        let Some(known) = known.filter(|known| known.incarnation == heartbeat.incarnation) else {
            return Err(PeerRejection::StaleIncarnation);
        };
        drop(state);
        self.activate();
        let noted = self.record_heartbeat(heartbeat);
        // If this fails, the next heartbeat retries it.
        let _ = ensure_member(ctx, heartbeat.node).await;
        let update = ctx.metadata.mark_responsive(heartbeat.node) || noted.first_time;
        // While the broker is being fenced, its heartbeats neither unfence it nor renew its lease.
        let fenced = (known.fenced || noted.is_being_fenced) && !noted.caught_up;
        let (is_given_up, hangs) = self.stalled_disk_actions(noted.stalled_for);
        if hangs && !known.leaving {
            ctx.runtime.mark("broker.disk-stalled");
            warn!(
                ctx.runtime,
                broker = heartbeat.node.0,
                "the disk of broker {} has written no metadata for {} s: moving its leaderships \
                 away until it recovers",
                heartbeat.node,
                noted.stalled_for.as_secs()
            );
        }
        let leaving = heartbeat.leaving || hangs;
        if leaving && !known.leaving {
            self.mark_unresponsive_brokers();
        }
        let log_status = |what| {
            info!(
                ctx.runtime,
                broker = heartbeat.node.0,
                "broker {} {what}",
                heartbeat.node
            );
        };
        if heartbeat.leaving && !known.leaving {
            log_status("is shutting down: moving its leaderships away");
        } else if known.fenced && !fenced {
            log_status("is unfenced");
        }
        let changed = if known.fenced != fenced || known.leaving != leaving {
            ctx.metadata
                .change_broker(heartbeat.node, fenced, leaving)
                .await
        } else if update {
            // Elections may have waited until this broker was known to be alive.
            ctx.metadata.reconcile_partitions(heartbeat.node).await
        } else {
            Ok(())
        };
        if let Err(error) = changed {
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
        let is_stale = (ctx.metadata).is_deposed_after(heartbeat.node, heartbeat.published);
        Ok(HeartbeatAck {
            fenced: fenced || is_given_up || is_stale,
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
        let applied = self.ctx.metadata.applied();
        let progress = (written, status.commit);
        let status = (self.sessions.lock()).record_heartbeat(&heartbeat, progress, applied, now);
        for waiter in self.propagation_waiters.lock().drain(..) {
            // The waiter may have timed out.
            let _ = waiter.send(());
        }
        status
    }

    /// Decides how to treat a broker whose disk has written no metadata for `stalled_for`. Returns
    /// whether to stop renewing its lease, and whether to move its leaderships.
    ///
    /// Such a broker does not learn which leaderships it gains or loses. So the controller first
    /// stops renewing its lease, and elects other leaders only after the lease has expired.
    fn stalled_disk_actions(&self, hangs_for: Duration) -> (bool, bool) {
        let settings = self.ctx.settings();
        let lag_max = Duration::from_millis(settings.replica_lag_ms_max);
        let session = Duration::from_millis(settings.session_timeout_ms);
        // The broker keeps leading until its lease expires, up to one session timeout later. That
        // should not exceed the time for which other leaders keep it in the ISR (`lag_max`).
        let is_given_up = hangs_for > lag_max.saturating_sub(session).max(lag_max / 2);
        (is_given_up, hangs_for > lag_max + session)
    }
}
