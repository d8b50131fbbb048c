//! Runs one bridge on this broker.
//!
//! ```text
//!  store the filters --> connect, with backoff --> acquire the session --> forward --> release it
//! ```
//! The session is offline while the remote broker is unreachable, and a failed attempt writes nothing.

use std::cell::{Cell, RefCell};
use std::future::{pending, poll_fn};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::acl::Identity;
use highwater_metadata::bridges::{BridgeDefinition, LINK_BRIDGE_PREFIX};
use highwater_protocol_admin::links::{CommandsState, LinkProblem};
use highwater_protocol_mqtt::{Connect, ReasonCode, Version};
use highwater_runtime::task::{Either, select_biased, timeout};
use highwater_runtime::{Backoff, LogLimiter, info, interval, warn};
use highwater_types::{SessionKey, plant};

use super::handshake::{self, BridgeFailure, Link, SESSION_EXPIRY_S};
use super::notification::Notification;
use super::resync::ResyncTask;
use super::retry::Retries;
use crate::connection::{Connection, Driver, claim};
use crate::context::bridges::{BRIDGE_ID_PREFIX, BridgeStatus, current};
use crate::frontend::Hub;
use crate::publish::exactly_once::RoundOwner;
use crate::session::{ClientOptions, End, Subscription};
use crate::store;
use crate::store::backlog::with_backlogs;

/// A connection counts as healthy after this long.
const STABLE: Duration = Duration::from_secs(1);
/// One count of the backlog reads the log for this long at most, and is followed by a pause of
/// [`COUNT_PAUSE_FACTOR`] times its duration, or of [`COUNT_PAUSE_MIN`].
const COUNT_TIMEOUT: Duration = Duration::from_millis(500);
const COUNT_PAUSE_FACTOR: u32 = 50;
const COUNT_PAUSE_MIN: Duration = Duration::from_secs(1);
/// How long the deletion of a removed bridge's session is retried. It expires otherwise.
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a bridge that is down acquires its session, so that it does not expire.
const RENEW_INTERVAL: Duration = Duration::from_secs(SESSION_EXPIRY_S as u64 / 2);

/// One bridge with one definition.
pub(super) struct BridgeRunner {
    hub: Rc<Hub>,
    definition: BridgeDefinition,
    /// That of the local session.
    pub(super) client_id: Arc<str>,
    /// When the session must be acquired even without a connection.
    renew_at: Cell<Duration>,
    /// The address in use: 0 for that of the URL, and then the fallbacks.
    address_index: Cell<usize>,
    backoff: RefCell<Backoff>,
    log: LogLimiter,
}

impl BridgeRunner {
    pub(super) fn new(hub: &Rc<Hub>, definition: &BridgeDefinition) -> Self {
        Self {
            hub: Rc::clone(hub),
            definition: definition.clone(),
            client_id: format!("{BRIDGE_ID_PREFIX}{}", definition.name).into(),
            renew_at: Cell::default(),
            address_index: Cell::new(0),
            backoff: RefCell::new(Backoff::OUTAGE),
            log: LogLimiter::default(),
        }
    }

    /// Whether the definition is current, and this broker coordinates the session.
    pub(super) fn must_run(&self) -> bool {
        let Hub { ctx, frontend, .. } = &*self.hub;
        !ctx.is_unavailable()
            && current(&ctx.broker, &self.definition).as_ref() == Some(&self.definition)
            && matches!(
                frontend.store.coordinators.shard(&self.client_id),
                Ok(Some(_))
            )
    }

    pub(super) async fn run(self) {
        let (hub, name) = (&self.hub, &self.definition.name);
        let sessions = async {
            while self.must_run() {
                if let Err(failure) = self.attempt().await {
                    select_biased(self.back_off(&failure), self.while_running(|| true)).await;
                    let address_count = 1 + self.definition.fallbacks.len();
                    self.address_index.update(|it| (it + 1) % address_count);
                }
            }
        };
        select_biased(Box::pin(sessions), Box::pin(self.count_backlog())).await;
        self.set_link_state(CommandsState::Stopped);
        if current(&hub.ctx.broker, &self.definition).is_none() {
            timeout(
                hub.runtime(),
                DELETE_TIMEOUT,
                Box::pin(self.delete_session()),
            )
            .await;
        }
        hub.ctx.bridges.lock().remove(name);
    }

    /// `local.user` may be a name that only ACLs use, so a missing user need not be a deleted one.
    fn is_user_deleted(&self) -> bool {
        let users = self.hub.ctx.security.users();
        let user = self.definition.local_user.as_deref();
        user.is_some_and(|it| !users.contains(it) && users.deletion_count(it) > 0)
    }

    fn address(&self) -> &str {
        match self.address_index.get() {
            0 => &self.definition.address,
            index => &self.definition.fallbacks[index - 1],
        }
    }

    /// Connects once, and forwards until that connection ends.
    async fn attempt(&self) -> Result<(), BridgeFailure> {
        if self.is_user_deleted() {
            return Err(BridgeFailure::UserDeleted);
        }
        if self.hub.runtime().mono() >= self.renew_at.get() {
            return Box::pin(self.run_session(None)).await;
        }
        let target = BridgeDefinition {
            address: self.address().to_owned(),
            ..self.definition.clone()
        };
        let connect = Box::pin(handshake::connect(&self.hub, &target));
        match select_biased(connect, self.while_running(|| true)).await {
            Either::First(link) => Box::pin(self.run_session(Some(link?))).await,
            Either::Second(()) => Ok(()),
        }
    }

    /// Holds the local session until it has the definition's filters and `link` has ended.
    async fn run_session(&self, mut link: Option<Link>) -> Result<(), BridgeFailure> {
        self.renew_at.take();
        let hub = &self.hub;
        let (user, host) = (
            self.definition.local_user.as_deref(),
            IpAddr::from([127, 0, 0, 1]),
        );
        let mut identity = (hub.ctx.security).identity(user.unwrap_or(Identity::ANONYMOUS), host);
        identity.is_bridge = true;
        // Only an operator can add a link, and it has no user here.
        identity.is_exempt |= self.definition.link.is_some();
        let client = (identity, Arc::clone(&self.client_id), (host, 0).into());
        let notification = Notification::new(hub, &self.definition);
        let connect = Connect {
            clean_start: self.definition.clean_session.local,
            will: notification.local_will(),
            ..handshake::resuming(&self.client_id, Version::V5)
        };
        plant!("bridge-drops-backlog" => let connect = Connect { clean_start: true, ..connect });
        let options = ClientOptions {
            expiry_s: SESSION_EXPIRY_S,
            ..ClientOptions::of(&connect)
        };
        let (mut driver, _) = claim::establish(hub, client, (&connect, options))
            .await
            .map_err(BridgeFailure::Session)?;
        let subscribed = select_biased(
            Box::pin(self.subscribe(&driver.connection)),
            self.while_running(|| !driver.is_displaced() && !self.is_user_deleted()),
        )
        .await;
        let result = match (subscribed, &mut link) {
            (Either::First(Ok(())), Some(link)) => self.forward(&mut driver, link).await,
            (Either::First(result), _) => result,
            (Either::Second(()), _) => Ok(()),
        };
        let end = End::Closed(ReasonCode::SUCCESS);
        driver
            .close(end, link.as_mut().map(|it| &mut it.writer))
            .await;
        driver.release(end).await;
        result
    }

    /// Gives the session the definition's filters.
    async fn subscribe(&self, connection: &Connection) -> Result<(), BridgeFailure> {
        // They would send retained messages before the comparison with the remote ones.
        connection
            .subscriber
            .queue
            .borrow_mut()
            .drop_resumed_scans();
        let topics = &self.definition.outbound;
        let filters = Vec::from_iter(topics.iter().map(|topic| topic.filter.clone()));
        let wanted = topics.iter().map(|topic| {
            (
                &*topic.filter,
                handshake::subscription_options(topic, topics),
            )
        });
        let reasons = connection.subscribe(wanted, None).await?;
        if let Some(reason) = reasons.into_iter().map(ReasonCode).find(|it| it.is_error()) {
            return Err(BridgeFailure::Subscription(reason));
        }
        let all: Vec<String> = connection
            .subscriber
            .subscriptions()
            .iter()
            .map(|(it, _)| it.to_owned())
            .collect();
        for removed in all.iter().filter(|it| !filters.contains(it)) {
            filters
                .iter()
                .for_each(|it| self.inherit_backlog(connection, it, removed));
            connection.unsubscribe(removed).await?;
        }
        connection.save().await?;
        self.renew_at
            .set(self.hub.runtime().mono() + RENEW_INTERVAL);
        Ok(())
    }

    /// Lets `filter` start no later than `removed`, so that editing a filter during an outage loses no
    /// message that both match. The session has sent nothing since it was resumed.
    fn inherit_backlog(&self, connection: &Connection, filter: &str, removed: &str) {
        plant!("bridge-edit-drops-backlog" => return);
        let mut session = connection.session();
        let [kept, removed] = [filter, removed]
            .map(|it| Rc::clone(session.subscriptions().get(it).expect("it is subscribed")));
        let starts = kept
            .starts
            .iter()
            .map(|(partition, start)| (partition, start.min(removed.starts.of(partition))));
        let earlier = session.subscribe(
            filter,
            Subscription::of_log((kept.options, None), &Rc::new(starts.collect())),
        );
        let subscriber = &connection.subscriber;
        subscriber.add_to(&mut self.hub.delivery.trie.borrow_mut(), filter, &earlier);
    }

    /// Makes the session of `connection` the client of the remote broker.
    async fn attach(&self, connection: &Connection, link: &mut Link) -> Result<(), BridgeFailure> {
        let remote = std::mem::take(&mut link.remote);
        connection
            .session()
            .connected_to(remote, link.options, self.hub.runtime().mono());
        if !link.is_resumed && connection.ledger().unreleased_count() > 0 {
            connection.ledger().release_all();
            connection.save().await?;
        }
        let notification = Notification::new(&self.hub, &self.definition);
        Ok(notification.publish_connected(connection).await?)
    }

    async fn forward(&self, driver: &mut Driver, link: &mut Link) -> Result<(), BridgeFailure> {
        let (runtime, connection) = (self.hub.runtime(), Rc::clone(&driver.connection));
        let name = &self.definition.name;
        let address = self.address();
        self.attach(&connection, link).await?;
        runtime.mark("mqtt.bridge-connected");
        let mut stable_at = Some(runtime.mono() + STABLE);
        let (mut retries, mut must_retry, mut was_rejected) = (Retries::new(), None, false);
        let mut report = |is_connected| {
            let (received, sent) = connection.session().take_counts();
            if stable_at
                .take_if(|at| is_connected && runtime.mono() >= *at)
                .is_some()
            {
                if self.definition.link.is_none() {
                    info!(runtime, "MQTT bridge {name} is connected to {address}");
                }
                self.backoff.replace(Backoff::OUTAGE);
            }
            let mut skips = false;
            if is_connected && connection.session().remote().held.count() > 0 {
                self.update(|status| skips = std::mem::take(&mut status.must_skip));
            }
            let step = retries.step(&self.hub.ctx, &connection, skips);
            if is_connected && step.must_reconnect {
                must_retry = Some(step.rejected.clone());
            }
            let is_subscribed =
                std::mem::take(&mut connection.session().remote().is_newly_subscribed);
            if self.definition.link.is_some()
                && (is_subscribed || was_rejected)
                && step.rejected.is_none()
            {
                let filters = self.definition.inbound.iter().map(|it| it.filter.clone());
                self.set_link_state(CommandsState::Subscribed(filters.collect()));
            }
            was_rejected = step.rejected.is_some();
            if step.rejected.is_some() || skips || stable_at.is_none() {
                self.report_rejected(step.rejected);
            }
            self.update(|it| {
                it.is_connected = is_connected;
                it.received_count += received;
                it.sent_count += sent;
            });
            !step.must_reconnect
        };
        let resync = ResyncTask {
            hub: &self.hub,
            bridge: &self.definition,
            connection: &connection,
            is_resumed: link.is_resumed,
        };
        let ended = select_biased(
            select_biased(
                async {
                    resync.run().await;
                    select_biased(self.await_first_address(), resync.send_deleted()).await;
                },
                self.while_running(|| report(true) && !self.is_user_deleted()),
            ),
            poll_fn(|context| driver.poll(context, &mut link.input, &mut link.writer)),
        )
        .await;
        report(false);
        if let Some(Some(rejected)) = must_retry {
            return Err(BridgeFailure::Rejected(rejected));
        }
        match ended {
            Either::First(_)
            | Either::Second(Ok(End::Closed(ReasonCode::SERVER_SHUTTING_DOWN))) => Ok(()),
            Either::Second(Ok(End::Closed(reason))) => Err(BridgeFailure::Closed(reason.into())),
            Either::Second(Ok(_)) => Err(BridgeFailure::Lost),
            Either::Second(Err(rejection)) => Err(rejection.into()),
        }
    }

    fn set_link_state(&self, state: CommandsState) {
        if let Some((link, links)) = self.definition.link.zip(self.hub.ctx.links.get()) {
            links.set_state(link, state);
        }
    }

    /// Replaces the failure in the status by what is `rejected`, if anything is.
    fn report_rejected(&self, rejected: Option<String>) {
        let (runtime, name) = (self.hub.runtime(), &self.definition.name);
        let command = match name.strip_prefix(LINK_BRIDGE_PREFIX) {
            Some(link) => format!("link skip {link}"),
            None => format!("bridge skip {name}"),
        };
        let failure = (rejected.as_ref())
            .map(|rejected| format!("{rejected}. Remove the cause, or run `highwater {command}`"));
        if let Some(failure) = failure.as_ref().filter(|_| self.definition.link.is_some()) {
            self.set_link_state(CommandsState::Failed(LinkProblem::lasting(failure)));
        } else if let Some(failure) = &failure
            && self.log.allows(runtime.mono())
        {
            warn!(runtime, "MQTT bridge {name} is blocked: {failure}");
        }
        self.update(|status| (status.rejected, status.failure) = (rejected, failure));
    }

    /// Completes when the bridge must return from a fallback.
    async fn await_first_address(&self) {
        let pause = Duration::from_secs(self.definition.keep_alive_s.into());
        while self.address_index.get() > 0 && !self.definition.is_round_robin {
            self.hub.runtime().sleep(pause).await;
            if handshake::dial(&self.hub, &self.definition).await.is_ok() {
                return self.address_index.set(0);
            }
        }
        pending().await
    }

    /// Completes when the bridge must stop here, or `holds` returns `false`.
    async fn while_running(&self, mut holds: impl FnMut() -> bool) {
        while self.must_run() && holds() {
            self.hub.runtime().sleep(interval::TICK).await;
        }
    }

    async fn back_off(&self, failure: &BridgeFailure) {
        let runtime = self.hub.runtime();
        let name = &self.definition.name;
        let address = self.address();
        runtime.mark("mqtt.bridge-failed");
        self.update(|it| it.failure = Some(format!("{address}: {failure}")));
        if self.definition.link.is_some() {
            self.set_link_state(CommandsState::Failed(failure.of_link()));
        } else if self.log.allows(runtime.mono()) {
            warn!(
                runtime,
                "MQTT bridge {name} to {address}: {failure}. It keeps trying"
            );
        }
        let delay = self.backoff.borrow_mut().next_delay();
        runtime.sleep(delay).await;
    }

    /// Never completes.
    async fn count_backlog(&self) {
        let (hub, runtime) = (&self.hub, self.hub.runtime());
        loop {
            let stored =
                store::describe((&hub.frontend.store, &hub.router), &self.session_key()).await;
            // An operator may have deleted the session.
            if matches!(stored, Some(None)) {
                self.renew_at.take();
            }
            let began = runtime.mono();
            for counted in
                with_backlogs(&hub.router, Vec::from_iter(stored.flatten()), COUNT_TIMEOUT).await
            {
                let backlog = counted.backlog + u64::from(counted.in_flight_count);
                self.update(|it| {
                    (it.backlog, it.is_backlog_exact) = (backlog, counted.is_backlog_exact)
                });
            }
            let taken = COUNT_TIMEOUT.min(runtime.mono() - began);
            runtime
                .sleep(COUNT_PAUSE_MIN.max(COUNT_PAUSE_FACTOR * taken))
                .await;
        }
    }

    fn session_key(&self) -> SessionKey {
        SessionKey::new(Arc::clone(&self.client_id), Identity::ANONYMOUS)
    }

    async fn delete_session(&self) -> Option<()> {
        let mut handle = self.hub.session_handle(self.session_key(), 0).await?;
        handle
            .acquire(&self.hub.router, (true, None), || true)
            .await
            .ok()
            .map(drop)
    }

    fn update(&self, change: impl FnOnce(&mut BridgeStatus)) {
        change(
            self.hub
                .ctx
                .bridges
                .lock()
                .get_mut(&self.definition.name)
                .expect("it has an entry while it runs"),
        );
    }
}
