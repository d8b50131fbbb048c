//! Lists the connected clients and the stored sessions of the whole cluster, by client id.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use highwater_broker::access::{BrowseError, Router};
use highwater_protocol_admin::{Disconnect, SessionDescription};
use highwater_protocol_mqtt::{QoS, Version};
use highwater_runtime::task::{LocalBoxFuture, timeout};
use highwater_types::{BrokerId, SessionInfo, SessionKey};
use serde::Serialize;

use super::{RESPONSE_TIMEOUT, Scanned, hub_timeout, session_brokers};
use crate::context::authorization::session_key;
use crate::delivery::Subscriber;
use crate::frontend::MqttFrontend;
use crate::peer::{ConnectedClient, LastDisconnect, SessionPage, SessionQuery};
use crate::shared_subscription::group_position;
use crate::store::{self, FindError, backlog};

/// The part of a page from one core or one partition ends after this many bytes.
const PART_BYTES: usize = 256 << 10;

/// For how long the log is read to count the backlogs of one page.
const COUNT_TIMEOUT: Duration = Duration::from_millis(300);

/// One page of sessions. The fields are specified in `docs/users/http.md`.
#[derive(Debug, Serialize)]
pub struct SessionList {
    /// Ordered by client id.
    pub sessions: Vec<SessionView>,
    /// The session key after which the next page starts; `None` on the last page.
    pub next: Option<String>,
    /// Whether every broker and coordinator responded.
    pub is_complete: bool,
}

/// A connected client, a stored session, or both.
#[derive(Debug, Default, Serialize)]
pub struct SessionView {
    /// The client id.
    pub client_id: String,
    /// The user, without `User:`.
    pub user: String,
    /// The broker of the current or last connection.
    pub broker: u32,
    /// Whether the client is connected.
    pub is_connected: bool,
    /// Whether the session outlives its connection.
    pub is_stored: bool,
    /// The client's `HOST:PORT`, while it is connected.
    pub address: Option<String>,
    /// `3.1`, `3.1.1` or `5`, while the client is connected.
    pub protocol_version: Option<&'static str>,
    /// When the last connection ended, in ms since the Unix epoch.
    pub disconnected_ms: Option<i64>,
    /// For how many seconds the session outlives its connection; `u32::MAX` is forever.
    pub expiry_s: u32,
    /// Whether a will is stored.
    pub has_will: bool,
    /// The messages to the client that are not acknowledged.
    pub in_flight: u32,
    /// The messages that were not sent yet, without those of shared subscriptions.
    pub backlog: u64,
    /// If false, `backlog` is a lower bound.
    pub is_backlog_exact: bool,
    /// The messages that wait for its shared subscriptions, which any of their members may get. `None`
    /// in a list, without such a subscription, and if they could not be counted.
    pub shared_backlog: Option<u64>,
    /// How many offsets were deleted before the session read them. Not all need have matched.
    pub deleted_offsets: u64,
    /// Ordered by filter.
    pub subscriptions: Vec<SubscriptionView>,
    /// The end of the last connection that a broker remembers; `None` in a list.
    pub last_disconnect: Option<Disconnect>,
}

/// One subscription of a [`SessionView`].
#[derive(Debug, Serialize)]
pub struct SubscriptionView {
    /// The topic filter, with the prefix of a shared subscription.
    pub filter: String,
    /// The granted QoS.
    pub qos: u8,
}

impl MqttFrontend {
    /// Returns at most `limit` sessions after the session key `after` whose client ids contain
    /// `filter`. A page that is not the last may be shorter, or empty.
    pub fn sessions<'a>(
        &'a self,
        router: &'a Router,
        (after, filter): (String, String),
        limit: u32,
    ) -> LocalBoxFuture<'a, SessionList> {
        Box::pin(async move {
            let query = SessionQuery {
                after,
                filter,
                is_exact: false,
                key: None,
                // One more tells whether there is a next page.
                limit: limit + 1,
                partitions: Vec::new(),
            };
            let merged = self.query_brokers(router, query).await;
            merged.finish(router, limit as usize).await
        })
    }

    /// Returns the session of `client_id`.
    ///
    /// # Errors
    /// [`BrowseError::NotFound`], or [`BrowseError::Unavailable`] if that cannot be known now.
    /// [`BrowseError::Invalid`] without a `user`, if several have the client id.
    pub fn session<'a>(
        &'a self,
        router: &'a Router,
        client_id: String,
        user: Option<&'a str>,
    ) -> LocalBoxFuture<'a, Result<SessionView, BrowseError>> {
        Box::pin(async move {
            let query = SessionQuery {
                after: String::new(),
                filter: client_id.clone(),
                is_exact: true,
                key: user.map(|it| session_key(client_id.as_str().into(), it)),
                limit: 2,
                partitions: Vec::new(),
            };
            let mut merged = self.query_brokers(router, query).await;
            let stored = Box::pin(store::find((&self.store, router), &client_id, user));
            let stored = timeout(self.ctx.broker.runtime(), RESPONSE_TIMEOUT, stored).await;
            let is_ambiguous = stored == Some(Err(FindError::Ambiguous));
            match stored {
                Some(Ok(stored)) => stored.into_iter().for_each(|it| merged.add_coordinated(it)),
                _ => merged.is_partial = true,
            }
            if is_ambiguous || merged.sessions.len() > 1 {
                let why =
                    "Several users have this client id. Choose one with the parameter `user`.";
                return Err(BrowseError::Invalid(why.into()));
            }
            let mut list = merged.finish(router, 1).await;
            let user = list.sessions.last().map(|it| &*it.user).or(user);
            let last_disconnect = self.last_disconnect(router, &client_id, user).await;
            if let Some(session) = list.sessions.pop() {
                let shared = Box::pin(self.shared_backlog(router, &session));
                let shared = timeout(router.broker().runtime(), 2 * COUNT_TIMEOUT, shared).await;
                return Ok(SessionView {
                    shared_backlog: shared.flatten(),
                    last_disconnect,
                    ..session
                });
            }
            Err(if list.is_complete {
                let last =
                    last_disconnect.map(|it| format!(" Its last disconnect: {}.", it.reason));
                let why = format!("No session has this client id.{}", last.unwrap_or_default());
                BrowseError::NotFound(why)
            } else {
                BrowseError::Unavailable(
                    "A broker that may hold the MQTT session is unavailable. Try again.".into(),
                )
            })
        })
    }

    /// See [`SessionView::shared_backlog`].
    async fn shared_backlog(&self, router: &Router, session: &SessionView) -> Option<u64> {
        let (mut groups, mut assigned_count) = (Vec::new(), 0);
        for SubscriptionView { filter, .. } in &session.subscriptions {
            if filter.starts_with("$share/") {
                let stored =
                    store::describe((&self.store, router), &SessionKey::internal(filter)).await??;
                let group = group_position(&stored.progress)?;
                let qos = QoS::from_level(group.has_qos.into())?;
                assigned_count += group.references.len() as u64;
                groups.push(backlog::Counted::of_shared(
                    filter,
                    stored,
                    group.cursors,
                    qos,
                ));
            }
        }
        groups.first()?;
        let counted = backlog::count_all(router, groups, COUNT_TIMEOUT)
            .await
            .into_iter();
        let backlogs = counted.map(|group| group.is_backlog_exact.then_some(group.backlog));
        Some(assigned_count + backlogs.sum::<Option<u64>>()?)
    }

    /// The newest disconnect of `client_id` among the brokers that respond.
    pub(super) async fn last_disconnect(
        &self,
        router: &Router,
        client_id: &str,
        user: Option<&str>,
    ) -> Option<Disconnect> {
        let metadata = self.ctx.broker.metadata();
        let (brokers, _) = session_brokers(&metadata.state(), metadata.broker());
        let query = LastDisconnect {
            client_id: client_id.to_owned(),
            user: user.map(str::to_owned),
        };
        let calls = brokers.into_keys().map(|id| (id, query.clone())).collect();
        let replies = router.call_each(calls, RESPONSE_TIMEOUT, false).await;
        let found = replies.into_iter().filter_map(|reply| reply?.ok()?);
        found.max_by_key(|disconnect| disconnect.time_ms)
    }

    async fn query_brokers(&self, router: &Router, query: SessionQuery) -> Merged {
        let metadata = self.ctx.broker.metadata();
        let (brokers, is_partial) = session_brokers(&metadata.state(), metadata.broker());
        let call = |(broker, partitions): (&BrokerId, &Vec<u32>)| {
            let mut query = query.clone();
            if !query.is_exact {
                query.partitions.clone_from(partitions);
            }
            (*broker, query)
        };
        let calls = brokers.iter().map(call).collect();
        let replies = router.call_each(calls, RESPONSE_TIMEOUT, false).await;
        let mut merged = Merged {
            is_partial: is_partial && !query.is_exact,
            ..Merged::default()
        };
        for (broker, reply) in brokers.into_keys().zip(replies) {
            merged.add(broker, reply.and_then(Result::ok));
        }
        merged
    }

    /// This broker's part of a page.
    pub(super) async fn local_sessions(
        &self,
        query: SessionQuery,
        deadline: Duration,
    ) -> SessionPage {
        let (runtime, mut page) = (self.ctx.broker.runtime(), SessionPage::default());
        let copy = query.clone();
        let hubs = self
            .mailboxes
            .send(async move |hub| hub.list_clients(&copy, deadline).await);
        for partition in &query.partitions {
            let (mut count, mut len) = (0, 0);
            let visit = &mut |it: SessionInfo| {
                if matches(&query, &it.key) {
                    count += 1;
                    len += it.key.as_str().len() + it.subscriptions.len() + it.progress.len();
                    page.coordinated.push(it);
                }
                count < query.limit && len < PART_BYTES
            };
            let scanned = self.scan_coordinator((*partition, &query.after), deadline, visit);
            match scanned.await {
                Scanned::All => {}
                Scanned::Until(last) => lower(&mut page.last, Some(last)),
                Scanned::Unavailable => page.is_partial = true,
            }
        }
        for hub in hubs {
            match timeout(runtime, hub_timeout(runtime.mono(), deadline), hub).await {
                Some(Ok(part)) => {
                    page.connected.extend(part.connected);
                    page.is_partial |= part.is_partial;
                    lower(&mut page.last, part.last);
                }
                Some(_) => {}
                None => page.is_partial = true,
            }
        }
        if let Some(last) = &page.last {
            page.connected.retain(|it| it.key.as_str() <= last.as_str());
            page.coordinated
                .retain(|it| it.key.as_str() <= last.as_str());
        }
        page
    }
}

fn matches(query: &SessionQuery, key: &SessionKey) -> bool {
    if query.is_exact {
        key.client_id() == query.filter && query.key.as_ref().is_none_or(|it| it == key)
    } else {
        key.as_str() > query.after.as_str() && key.client_id().contains(&query.filter)
    }
}

/// A page ends where the first of its parts ends.
fn lower(last: &mut Option<String>, other: Option<String>) {
    *last = last.take().into_iter().chain(other).min();
}

/// The first sessions of one hub that match a query.
pub(super) struct ClientPage<'q> {
    query: &'q SessionQuery,
    sessions: BTreeMap<SessionKey, Rc<Subscriber>>,
}

impl<'q> ClientPage<'q> {
    pub(super) fn new(query: &'q SessionQuery) -> Self {
        let sessions = BTreeMap::new();
        Self { query, sessions }
    }

    /// Returns the number of entries read, which is one.
    pub(super) fn add(&mut self, session: &Rc<Subscriber>) -> usize {
        let key = session.session_key();
        if matches(self.query, &key) {
            self.sessions.insert(key, Rc::clone(session));
            if self.sessions.len() > self.query.limit as usize {
                self.sessions.pop_last();
            }
        }
        1
    }

    pub(super) fn finish(self, is_partial: bool) -> SessionPage {
        let (mut connected, mut len, mut last) = (Vec::new(), 0, None);
        for (key, session) in self.sessions {
            let mut subscriptions = Vec::new();
            session.for_each_filter(&mut |filter, qos| {
                len += size_of::<String>() + filter.len();
                subscriptions.push((filter.to_owned(), qos.level()));
            });
            let queue = session.queue.borrow();
            connected.push(ConnectedClient {
                key: key.clone(),
                user: session.identity.user().to_owned(),
                address: (session.identity.host, session.port),
                level: match session.session.borrow().options().version {
                    Version::V31 => 3,
                    Version::V311 => 4,
                    Version::V5 => 5,
                },
                in_flight_count: session.session.borrow().in_flight().len() as u32,
                queued_count: queue.live_count() as u64,
                is_lagging: !queue.cursors.is_empty(),
                subscriptions,
            });
            if len >= PART_BYTES || connected.len() == self.query.limit as usize {
                last = Some(key.as_str().to_owned());
                break;
            }
        }
        SessionPage {
            connected,
            coordinated: Vec::new(),
            last,
            is_partial,
        }
    }
}

/// The pages of all brokers.
#[derive(Default)]
struct Merged {
    sessions: BTreeMap<SessionKey, (Option<(BrokerId, ConnectedClient)>, Option<SessionInfo>)>,
    last: Option<String>,
    /// The brokers whose connections are not all known.
    unknown: BTreeSet<BrokerId>,
    is_partial: bool,
}

impl Merged {
    fn add(&mut self, broker: BrokerId, page: Option<SessionPage>) {
        let mut is_whole = false;
        if let Some(page) = page {
            is_whole = !page.is_partial;
            lower(&mut self.last, page.last);
            for client in page.connected {
                let entry = self.sessions.entry(client.key.clone());
                entry.or_default().0 = Some((broker, client));
            }
            (page.coordinated.into_iter()).for_each(|it| self.add_coordinated(it));
        }
        if !is_whole {
            self.unknown.insert(broker);
            self.is_partial = true;
        }
    }

    fn add_coordinated(&mut self, session: SessionInfo) {
        let entry = self.sessions.entry(session.key.clone());
        entry.or_default().1 = Some(session);
    }

    async fn finish(mut self, router: &Router, limit: usize) -> SessionList {
        let (mut list, uncounted) = self.first(limit);
        let counted = Box::pin(backlog::with_backlogs(router, uncounted, COUNT_TIMEOUT));
        // A leader that does not respond would delay the count for longer.
        let counted = timeout(router.broker().runtime(), 2 * COUNT_TIMEOUT, counted).await;
        for it in counted.unwrap_or_default() {
            let key = SessionKey::new(it.client_id.into(), &it.user);
            let key_of = |it: &SessionView| session_key(it.client_id.as_str().into(), &it.user);
            let Ok(at) = list.sessions.binary_search_by_key(&key, key_of) else {
                continue;
            };
            let view = &mut list.sessions[at];
            view.backlog = view.backlog.max(it.backlog);
            view.deleted_offsets = it.deleted_offsets;
            // The count starts at the last snapshot, and omits the QoS 0 messages.
            view.is_backlog_exact = it.is_backlog_exact && !view.is_connected;
        }
        list
    }

    /// Returns the first page, and those of its sessions whose backlog is in the log.
    fn first(&mut self, limit: usize) -> (SessionList, Vec<SessionInfo>) {
        if self.sessions.len() > limit {
            lower(
                &mut self.last,
                self.sessions
                    .keys()
                    .nth(limit - 1)
                    .map(|it| it.as_str().to_owned()),
            );
        }
        let (mut sessions, mut uncounted) = (Vec::new(), Vec::new());
        for (key, (connected, coordinated)) in std::mem::take(&mut self.sessions) {
            if self
                .last
                .as_ref()
                .is_some_and(|last| key.as_str() > last.as_str())
            {
                break;
            }
            let mut view = SessionView::default();
            if let Some(session) = &coordinated {
                view.set_coordinated(backlog::Counted::new(session.clone()).description);
                view.is_connected =
                    session.disconnected_ms.is_none() && self.unknown.contains(&session.owner.node);
            }
            if let Some((broker, client)) = connected {
                view.set_connected(broker, client);
            }
            if view.is_stored && !view.is_backlog_exact {
                uncounted.extend(coordinated);
            }
            // Otherwise only its will is left.
            if view.is_connected || view.is_stored {
                view.subscriptions.sort_by(|a, b| a.filter.cmp(&b.filter));
                sessions.push(SessionView {
                    client_id: key.client_id().to_owned(),
                    ..view
                });
            }
        }
        let list = SessionList {
            sessions,
            next: self.last.take(),
            is_complete: !self.is_partial,
        };
        (list, uncounted)
    }
}

impl SessionView {
    fn set_coordinated(&mut self, session: SessionDescription) {
        (self.user, self.broker) = (session.user, session.broker.0);
        (self.is_stored, self.expiry_s) = (session.expiry_s > 0, session.expiry_s);
        (self.disconnected_ms, self.has_will) = (session.disconnected_ms, session.has_will);
        self.in_flight = session.in_flight_count;
        self.set_subscriptions(session.subscriptions);
    }

    /// The connection's state is newer than the coordinator's.
    fn set_connected(&mut self, broker: BrokerId, client: ConnectedClient) {
        (self.user, self.broker) = (client.user, broker.0);
        (self.is_connected, self.disconnected_ms) = (true, None);
        self.address = Some(SocketAddr::from(client.address).to_string());
        self.protocol_version = Some(match client.level {
            3 => "3.1",
            4 => "3.1.1",
            _ => "5",
        });
        self.in_flight = client.in_flight_count;
        (self.backlog, self.is_backlog_exact) = (client.queued_count, !client.is_lagging);
        self.set_subscriptions(client.subscriptions);
    }

    fn set_subscriptions(&mut self, subscriptions: Vec<(String, u8)>) {
        let view = |(filter, qos)| SubscriptionView { filter, qos };
        self.subscriptions = subscriptions.into_iter().map(view).collect();
    }
}
