//! What the controller answers to brokers that register and send heartbeats.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::BrokerState;
use highwater_metadata::state::Registration as Registered;
use highwater_protocol_peer::{Heartbeat, PeerRefusal, Registration, Reply};
use highwater_runtime::Runtime;

use crate::Broker;
use crate::controller::sessions::Session;
use crate::controller::voters::unchanged;
use crate::controller::{TEXT_MAX, refused};
use crate::peer::Caller;

/// What a heartbeat says about its broker.
struct Noted {
    /// It has applied the commit that it must reach before it is let in.
    caught_up: bool,
    /// This controller had not heard it yet, or had doubted since that it is alive.
    first_time: bool,
    is_being_fenced: bool,
    /// For how long its disk has not taken the commit that it must take next.
    hangs_for: Duration,
}

impl<R: Runtime> Broker<R> {
    /// Registers a broker that has started. It is fenced until it has caught up.
    pub(crate) async fn take_registration(
        self: &Arc<Self>,
        from: &Caller,
        asked: Registration,
    ) -> Reply {
        if asked.node != from.node || asked.incarnation != from.incarnation {
            let why = "a node registers itself only".to_owned();
            return Reply::Refused(PeerRefusal::Impossible(why));
        }
        let texts = [Some(&asked.host), Some(&asked.address), asked.rack.as_ref()];
        if texts
            .into_iter()
            .flatten()
            .any(|text| text.len() > TEXT_MAX)
        {
            let why = format!("its host, address or rack has more than {TEXT_MAX} bytes");
            return Reply::Refused(PeerRefusal::Impossible(why));
        }
        if asked.node != self.metadata.broker() && !self.is_registered(&self.myself()) {
            // This controller has not registered its own start yet. Metadata still counts its
            // replicas as they were in its last start, but its logs may have lost records since.
            return Reply::Refused(PeerRefusal::NotController(None));
        }
        if let Some(other) = self.namesake(from).await {
            return other;
        }
        if self.is_overtaken(&asked) {
            let why = "another start of this node was heard just now".to_owned();
            return Reply::Refused(PeerRefusal::Unavailable(why));
        }
        if let Some(peers) = &self.cluster.peers
            && !asked.address.is_empty()
            && asked.node != self.metadata.broker()
        {
            peers.know(asked.node, &asked.address);
        }
        let registration = Registered {
            broker: BrokerState {
                id: asked.node,
                incarnation: asked.incarnation,
                host: asked.host,
                port: asked.port,
                address: asked.address,
                rack: asked.rack,
                fenced: true,
                leaving: false,
            },
            clean: asked.clean,
            after: asked.after,
        };
        // A registered broker that is no member of the quorum would wait for metadata that nobody
        // sends.
        if let Err(error) = self.keep_member(asked.node).await {
            return unchanged(&error);
        }
        match self.metadata.register(&registration).await {
            Ok(index) => {
                let session = Session {
                    heard: true,
                    ..Session::new(asked.incarnation, self.runtime.mono(), index)
                };
                self.sessions_of_brokers()
                    .brokers
                    .insert(asked.node, session);
                Reply::Registered { index }
            }
            Err(error) => refused(error),
        }
    }

    /// Whether the registration may be a late message of a dead start: a later one is alive, or was
    /// within a session. The late message would make that one look like an old copy of its folder.
    /// A real old copy asks again.
    fn is_overtaken(&self, asked: &Registration) -> bool {
        let now = self.runtime.mono();
        let timeout = Duration::from_millis(self.settings().session_timeout_ms);
        let sessions = self.sessions_of_brokers();
        sessions.brokers.get(&asked.node).is_some_and(|session| {
            let is_known = session.incarnation == asked.incarnation
                || asked.after.contains(&session.incarnation);
            !asked.after.is_empty() && !is_known && now < session.heard_at + timeout
        })
    }

    /// Takes a broker's heartbeat, and commits it when that changes whether the broker is fenced or
    /// leaving. The answer says whether its lease is renewed and whether it may stop.
    pub(crate) async fn take_heartbeat(self: &Arc<Self>, beat: Heartbeat) -> Reply {
        let state = self.metadata.state();
        let known = state.broker(beat.node).cloned();
        let Some(known) = known.filter(|known| known.incarnation == beat.incarnation) else {
            return Reply::Refused(PeerRefusal::StaleIncarnation);
        };
        drop(state);
        self.begin_control();
        let noted = self.note_heartbeat(beat);
        // If this fails, the next heartbeat tries it again.
        let _ = self.keep_member(beat.node).await;
        let news = self.metadata.hear(beat.node) || noted.first_time;
        // While the broker is being fenced, its heartbeats neither let it in nor renew its lease.
        let fenced = (known.fenced || noted.is_being_fenced) && !noted.caught_up;
        let (is_given_up, hangs) = self.gives_up(noted.hangs_for);
        if hangs && !known.leaving {
            self.runtime.mark("broker.hangs");
            self.runtime.log(format_args!(
                "the disk of broker {} has taken no metadata for {} s: it leads nothing until it does",
                beat.node,
                noted.hangs_for.as_secs()
            ));
        }
        let leaving = beat.leaving || hangs;
        if leaving && !known.leaving {
            self.doubt_silent_brokers();
        }
        let news_of = |what| {
            let log = format_args!("broker {} {what}", beat.node);
            self.runtime.log(log);
        };
        if beat.leaving && !known.leaving {
            news_of("stops: others lead");
        } else if known.fenced && !fenced {
            news_of("serves");
        }
        let changed = if known.fenced != fenced || known.leaving != leaving {
            self.metadata
                .change_broker(beat.node, fenced, leaving)
                .await
        } else if news {
            // Elections may have waited until this broker was known to be alive.
            self.metadata.settle_partitions().await
        } else {
            Ok(())
        };
        if let Err(error) = changed {
            // Elections may still wait. The next heartbeat counts as the first one again and
            // retries this.
            let mut sessions = self.sessions_of_brokers();
            if let Some(session) = sessions.brokers.get_mut(&beat.node) {
                session.heard = false;
            }
            return refused(error);
        }
        // A new controller may have fenced this broker already, so this one must not renew its
        // lease.
        if !self.metadata.controls_still().await {
            return Reply::Refused(PeerRefusal::NotController(None));
        }
        Reply::Heard {
            fenced: fenced || is_given_up,
            may_leave: beat.leaving && !self.metadata.leads_in_vain(beat.node),
        }
    }

    /// Notes in the broker's session that it was heard, and wakes those that wait for brokers to
    /// apply a commit.
    fn note_heartbeat(&self, beat: Heartbeat) -> Noted {
        let status = self.metadata.quorum().status();
        let mut members = status.members.iter();
        let member = members.find(|member| member.id == beat.node);
        // A broker that is not a member yet is sent no metadata, so its disk lacks none.
        let written = member.and_then(|member| member.matched);
        let written = written.unwrap_or(u64::MAX);
        let now = self.runtime.mono();
        let applied = self.metadata.applied();
        let mut sessions = self.sessions_of_brokers();
        let fresh = Session::new(beat.incarnation, now, applied);
        let session = sessions.brokers.entry(beat.node).or_insert(fresh);
        if session.incarnation != beat.incarnation {
            session.must_reach = applied;
        }
        session.incarnation = beat.incarnation;
        session.heard_at = now;
        session.acted = beat.acted;
        let hangs_for = session.hangs_for(written, status.commit, now);
        let first_time = !std::mem::replace(&mut session.heard, true);
        let caught_up = session.acted >= session.must_reach;
        let is_being_fenced = session.must_reach == u64::MAX;
        for waiter in sessions.waiters.drain(..) {
            // The waiter may have given up.
            let _ = waiter.send(());
        }
        Noted {
            caught_up,
            first_time,
            is_being_fenced,
            hangs_for,
        }
    }

    /// Whether the controller stops renewing the lease of a broker whose disk has taken no metadata
    /// for `hangs_for`, and whether it has others lead.
    ///
    /// Such a broker does not learn which leaderships it gains or loses. So the controller first
    /// stops renewing its lease, and has others lead only after the lease has ended.
    fn gives_up(&self, hangs_for: Duration) -> (bool, bool) {
        let settings = self.settings();
        let lag_max = Duration::from_millis(settings.replica_lag_ms_max);
        let session = Duration::from_millis(settings.session_timeout_ms);
        // The broker leads on until its lease ends, up to one session later. That should be no
        // longer than others count it as in sync (`lag_max`).
        let is_given_up = hangs_for > lag_max.saturating_sub(session).max(lag_max / 2);
        (is_given_up, hangs_for > lag_max + session)
    }
}
