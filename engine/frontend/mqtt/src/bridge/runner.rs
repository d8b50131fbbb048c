//! Runs one bridge on this broker.
//!
//! ```text
//!  acquire the session --> subscribe --> connect, with backoff --> forward --> release the session
//! ```
//! The session is held while the remote broker is unreachable, so a failed attempt writes nothing.

use std::cell::Cell;
use std::future::poll_fn;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::acl::Identity;
use highwater_metadata::bridges::BridgeDefinition;
use highwater_protocol_mqtt::{ReasonCode, Version};
use highwater_runtime::task::{Either, select_biased, timeout};
use highwater_runtime::{LogLimiter, Writer, info, warn};
use highwater_types::{SessionKey, plant};

use super::TICK;
use super::handshake::{self, BridgeFailure, SESSION_EXPIRY_S};
use crate::connection::input::Input;
use crate::connection::{Connection, Driver, claim};
use crate::context::bridges::{BRIDGE_ID_PREFIX, BridgeStatus};
use crate::frontend::Hub;
use crate::session::{ClientOptions, End, Subscription};
use crate::store;
use crate::store::backlog::with_backlogs;

/// The pause after a failure. It doubles up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// A connection counts as healthy after this long.
const STABLE: Duration = Duration::from_secs(1);
/// One count of the backlog reads the log for this long at most, and is followed by a pause of
/// [`COUNT_PAUSE_FACTOR`] times its duration, or of [`COUNT_PAUSE_MIN`].
const COUNT_TIMEOUT: Duration = Duration::from_millis(500);
const COUNT_PAUSE_FACTOR: u32 = 50;
const COUNT_PAUSE_MIN: Duration = Duration::from_secs(1);
/// How long the deletion of a removed bridge's session is retried. It expires otherwise.
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);

/// One bridge with one definition.
pub(super) struct BridgeRunner {
    hub: Rc<Hub>,
    definition: BridgeDefinition,
    /// That of the local session.
    pub(super) client_id: Arc<str>,
    backoff: Cell<Duration>,
    log: LogLimiter,
}

impl BridgeRunner {
    pub(super) fn new(hub: &Rc<Hub>, definition: &BridgeDefinition) -> Self {
        Self {
            hub: Rc::clone(hub),
            definition: definition.clone(),
            client_id: format!("{BRIDGE_ID_PREFIX}{}", definition.name).into(),
            backoff: Cell::new(BACKOFF_MIN),
            log: LogLimiter::default(),
        }
    }

    /// Whether the definition is current, and this broker coordinates the session.
    pub(super) fn must_run(&self) -> bool {
        let Hub { ctx, frontend, .. } = &*self.hub;
        !ctx.is_unavailable()
            && ctx
                .broker
                .settings()
                .mqtt_bridges
                .contains(&self.definition)
            && matches!(
                frontend.store.coordinators.shard(&self.client_id),
                Ok(Some(_))
            )
    }

    pub(super) async fn run(self) {
        let (hub, name) = (&self.hub, &self.definition.name);
        let sessions = async {
            while self.must_run() {
                if let Err(failure) = self.run_session().await {
                    select_biased(self.back_off(&failure), self.while_running(|| true)).await;
                }
            }
        };
        select_biased(Box::pin(sessions), Box::pin(self.count_backlog())).await;
        if hub
            .ctx
            .broker
            .settings()
            .mqtt_bridges
            .iter()
            .all(|it| it.name != *name)
        {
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

    /// Holds the local session for one connection to the remote broker.
    async fn run_session(&self) -> Result<(), BridgeFailure> {
        if self.is_user_deleted() {
            return Err(BridgeFailure::UserDeleted);
        }
        let hub = &self.hub;
        let (user, host) = (
            self.definition.local_user.as_deref(),
            IpAddr::from([127, 0, 0, 1]),
        );
        let client = (
            hub.ctx
                .security
                .identity(user.unwrap_or(Identity::ANONYMOUS), host),
            Arc::clone(&self.client_id),
            (host, 0).into(),
        );
        let connect = handshake::resuming(&self.client_id, Version::V5);
        plant!("bridge-drops-backlog" => let connect = highwater_protocol_mqtt::Connect { clean_start: true, ..connect });
        let options = ClientOptions {
            expiry_s: SESSION_EXPIRY_S,
            ..ClientOptions::of(&connect)
        };
        let (mut driver, _) = claim::establish(hub, client, (&connect, options))
            .await
            .map_err(BridgeFailure::Session)?;
        let connected = select_biased(
            Box::pin(self.connect(&driver.connection)),
            self.while_running(|| !driver.is_displaced() && !self.is_user_deleted()),
        )
        .await;
        let (result, mut writer) = match connected {
            Either::First(Ok((mut input, mut writer))) => (
                self.forward(&mut driver, &mut input, &mut writer).await,
                Some(writer),
            ),
            Either::First(Err(failure)) => (Err(failure), None),
            Either::Second(()) => (Ok(()), None),
        };
        let end = End::Closed(ReasonCode::SUCCESS);
        driver.close(end, writer.as_mut()).await;
        driver.release(end).await;
        result
    }

    /// Gives the session the definition's filters, and connects until that succeeds.
    async fn connect(&self, connection: &Connection) -> Result<(Input, Writer), BridgeFailure> {
        let filters = &self.definition.outbound;
        let options = handshake::subscription_options(&self.definition);
        let reasons = connection
            .subscribe(filters.iter().map(|it| (&**it, options)), None)
            .await?;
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
        loop {
            match handshake::connect(&self.hub, &self.definition, connection).await {
                Ok(halves) => return Ok(halves),
                Err(failure) => self.back_off(&failure).await,
            }
        }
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
        // Retained messages are sent first, so one from the backlog would overtake older messages.
        plant!("bridge-edit-reorders" => return);
        let unsent = subscriber.positions(&self.hub.delivery.tailer);
        let backlog = earlier.starts.raised(&unsent);
        subscriber.queue.borrow_mut().limit_scans(filter, &backlog);
    }

    async fn forward(
        &self,
        driver: &mut Driver,
        input: &mut Input,
        writer: &mut Writer,
    ) -> Result<(), BridgeFailure> {
        let (runtime, connection) = (self.hub.runtime(), Rc::clone(&driver.connection));
        let BridgeDefinition { name, address, .. } = &self.definition;
        runtime.mark("mqtt.bridge-connected");
        let mut stable_at = Some(runtime.mono() + STABLE);
        let mut report = |is_connected| {
            let (received, sent) = connection.session().take_counts();
            if stable_at
                .take_if(|at| is_connected && runtime.mono() >= *at)
                .is_some()
            {
                info!(runtime, "MQTT bridge {name} is connected to {address}");
                self.backoff.set(BACKOFF_MIN);
            }
            self.update(|it| {
                it.is_connected = is_connected;
                it.is_failing &= stable_at.is_some();
                it.received_count += received;
                it.sent_count += sent;
            });
            true
        };
        let ended = select_biased(
            poll_fn(|context| driver.poll(context, input, writer)),
            self.while_running(|| report(true) && !self.is_user_deleted()),
        )
        .await;
        report(false);
        match ended {
            Either::First(Ok(End::Closed(ReasonCode::SERVER_SHUTTING_DOWN)))
            | Either::Second(()) => Ok(()),
            Either::First(Ok(End::Closed(reason))) => Err(BridgeFailure::Closed(reason.into())),
            Either::First(Ok(_)) => Err(BridgeFailure::Lost),
            Either::First(Err(rejection)) => Err(rejection.into()),
        }
    }

    /// Completes when the bridge must stop here, or `holds` returns `false`.
    async fn while_running(&self, mut holds: impl FnMut() -> bool) {
        while self.must_run() && holds() {
            self.hub.runtime().sleep(TICK).await;
        }
    }

    async fn back_off(&self, failure: &BridgeFailure) {
        let (runtime, BridgeDefinition { name, address, .. }) =
            (self.hub.runtime(), &self.definition);
        runtime.mark("mqtt.bridge-failed");
        self.update(|it| it.is_failing = true);
        if self.log.allows(runtime.mono()) {
            warn!(
                runtime,
                "MQTT bridge {name} to {address}: {failure}. It keeps trying"
            );
        }
        runtime
            .sleep(
                self.backoff
                    .replace(BACKOFF_MAX.min(2 * self.backoff.get())),
            )
            .await;
    }

    /// Never completes.
    async fn count_backlog(&self) {
        let (hub, runtime) = (&self.hub, self.hub.runtime());
        loop {
            let stored =
                store::describe((&hub.frontend.store, &hub.router), &self.session_key()).await;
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
