//! Turns mosquitto's database into the messages and sessions of the new cluster.

mod messages;
mod owners;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use highwater_frontend_mqtt::import::{
    ImportedSession, MqttState, QUEUE_MESSAGES_MAX, QueuedMessage, bridge_client_id, can_connect,
    can_subscribe,
};
use highwater_metadata::acl::{Authorizer, Identity, MqttAclMode};
use highwater_metadata::{MetadataRecord, MetadataState};
use highwater_protocol_mqtt::{QoS, SubscriptionOptions};
use highwater_types::SessionKey;

use crate::access::Access;
use crate::bridges::Bridge;
use crate::context::Context;
use crate::database::{Database, Delivery, Message, Session};
use crate::listeners::Listener;
use crate::report::Outcome;
use messages::{Messages, Needed, is_storable};
use owners::Owners;

/// How long a bridge's session outlives it, and how long one is kept for a client that may not exist.
const WEEK_S: u32 = 7 * 86_400;

/// The number of names that one entry of the report lists.
const EXAMPLES_MAX: usize = 5;

/// What decides which parts of the database are imported.
pub(crate) struct Source<'s, 'a> {
    pub(crate) path: &'s str,
    pub(crate) database: &'s Database<'a>,
    pub(crate) listeners: &'s [Listener<'s>],
    pub(crate) bridges: &'s [Bridge],
    pub(crate) access: &'s Access,
    /// `check_retain_source`.
    pub(crate) checks_publishers: bool,
}

/// A kind of data that is left out or changed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Remark {
    ExpiredSession,
    Duplicated,
    Revoked,
    SystemMessage,
    MissingMessage,
    Unstorable,
    Filter,
    ClientId,
    UnknownUser,
    LongQueue,
}

impl Remark {
    /// The outcome, or `None` for a loss, and what the names are of.
    fn describe(self) -> (Option<Outcome>, &'static str) {
        match self {
            Self::ExpiredSession => (Some(Outcome::NoEffect), "sessions that have expired"),
            Self::Duplicated => (
                Some(Outcome::Kept),
                "sessions that may be anonymous, and that are also kept for ANONYMOUS for seven days",
            ),
            Self::Revoked => (
                Some(Outcome::NotKept),
                "retained messages that mosquitto withholds, because their publisher may no longer publish them; check_retain_source false imports them",
            ),
            Self::SystemMessage => (
                Some(Outcome::NotKept),
                "queued $SYS messages, which describe mosquitto",
            ),
            Self::MissingMessage => (
                Some(Outcome::NoEffect),
                "sessions that refer to a message which mosquitto has not saved",
            ),
            Self::Unstorable => (
                None,
                "messages with more than 48 MiB, invalid properties or a reserved topic name",
            ),
            Self::Filter => (
                None,
                "subscriptions with a filter that is invalid or reserved here",
            ),
            Self::ClientId => (
                None,
                "sessions with a client id that is too long or reserved here",
            ),
            Self::UnknownUser => (
                None,
                "sessions whose user is unknown; name it with --session-user CLIENT_ID=USER",
            ),
            Self::LongQueue => (
                None,
                "queues of more than 150,000 messages, whose newest ones do not fit; let mosquitto deliver them first",
            ),
        }
    }
}

/// A session before its messages have offsets.
struct Selected<'a> {
    /// Each with the seconds that it has left.
    keys: Vec<(SessionKey, u32)>,
    last_packet_id: u16,
    subscriptions: Vec<(Cow<'a, str>, SubscriptionOptions, Option<u32>)>,
    outbound: Vec<Delivery>,
    inbound: Vec<Delivery>,
}

struct Selector<'s, 'a> {
    source: &'s Source<'s, 'a>,
    owners: Owners<'s>,
    now_ms: i64,
    /// `persistent_client_expiration`.
    expiry_s_max: u32,
    /// The topic names, filters or client ids of each kind.
    remarks: BTreeMap<Remark, BTreeSet<&'a str>>,
}

/// Selects what is imported, and reports the rest.
pub(crate) fn translate<'a>(context: &mut Context<'_>, source: &Source<'_, 'a>) -> MqttState<'a> {
    let (database, options) = (source.database, context.options);
    let expiry_s_max = context.settings.get("mqtt.max.session.expiry.seconds");
    let mut selector = Selector {
        source,
        owners: Owners::new(options, source.listeners, source.access, database),
        now_ms: options.now_ms,
        expiry_s_max: expiry_s_max
            .and_then(|text| text.parse().ok())
            .unwrap_or(u32::MAX),
        remarks: BTreeMap::new(),
    };
    let mut selected = Vec::from_iter(source.bridges.iter().map(|bridge| selector.bridge(bridge)));
    for (index, session) in database.sessions.iter().enumerate() {
        if selector.bridge_of(session.client_id).is_none() {
            selected.extend(selector.client(session, database.sessions[..index].last()));
        }
    }
    let ids = |list: &[Delivery]| Vec::from_iter(list.iter().map(|delivery| delivery.message));
    let needed = Needed {
        retained: selector.retained(),
        queued: selected
            .iter()
            .flat_map(|session| ids(&session.outbound))
            .collect(),
        unreleased: selected
            .iter()
            .flat_map(|session| ids(&session.inbound))
            .collect(),
    };
    let messages = Messages::new(database, &needed, source.bridges, &selector.owners);
    let sessions = Vec::from_iter(
        selected
            .iter()
            .flat_map(|session| session.with_offsets(&messages)),
    );
    if !source.path.is_empty() {
        let queued_count: usize = selected.iter().map(|session| session.outbound.len()).sum();
        let (retained_count, session_count) =
            (needed.retained.len(), selected.len() - source.bridges.len());
        let summary = format!(
            "retained messages: {retained_count}, sessions of clients: {session_count}, messages in the \
             queues of clients and bridges: {queued_count}"
        );
        context.report.add(source.path, Outcome::Kept, summary);
    }
    for (remark, names) in selector.remarks {
        let (outcome, what) = remark.describe();
        let examples = Vec::from_iter(
            names
                .iter()
                .take(EXAMPLES_MAX)
                .map(|name| format!("{name:?}")),
        );
        let more = if names.len() > EXAMPLES_MAX {
            ", ..."
        } else {
            ""
        };
        let text = format!("{what} ({}: {}{more})", names.len(), examples.join(", "));
        match outcome {
            Some(outcome) => context.report.add(source.path, outcome, text),
            None => context.lose(source.path, text),
        }
    }
    MqttState {
        position: messages.delivered.len(),
        messages: messages.records,
        sessions,
    }
}

impl<'s, 'a: 's> Selector<'s, 'a> {
    fn remark(&mut self, remark: Remark, name: &'a str) {
        self.remarks.entry(remark).or_default().insert(name);
    }

    fn bridge_of(&self, client_id: &str) -> Option<&'s Bridge> {
        self.source
            .bridges
            .iter()
            .find(|bridge| bridge.local_client_id == client_id)
    }

    fn has_expired(&self, message: &Message<'_>) -> bool {
        message
            .expiry_ms
            .is_some_and(|expiry_ms| expiry_ms < self.now_ms)
    }

    /// The ids of the retained messages that a new subscriber would get, one for each topic name.
    fn retained(&mut self) -> BTreeSet<u64> {
        let Source {
            database, access, ..
        } = self.source;
        let mut state = MetadataState::default();
        for acl in &access.acls {
            let (acl, is_present) = (Arc::new(acl.clone()), true);
            state
                .apply(&MetadataRecord::AclChanged { acl, is_present })
                .expect("an ACL always applies");
        }
        let authorizer = Authorizer::new(Arc::new(state), false, MqttAclMode::Mosquitto);
        let mut by_name = BTreeMap::new();
        for (id, message) in database
            .retained
            .iter()
            .filter_map(|id| database.messages.get_key_value(id))
        {
            let Message {
                publish, client_id, ..
            } = message;
            if publish.topic.starts_with("$SYS/")
                || publish.payload.is_empty()
                || self.has_expired(message)
            {
                continue;
            }
            let may_publish = |user: &&str| {
                let who = Identity::new(user, Ipv4Addr::LOCALHOST.into());
                authorizer
                    .publish(&who, client_id, publish.topic)
                    .is_allowed()
            };
            let users = self.owners.users_of(message.port, message.user);
            let is_checked = self.source.checks_publishers
                && !client_id.is_empty()
                && self.bridge_of(client_id).is_none();
            if !is_storable(message) {
                self.remark(Remark::Unstorable, publish.topic);
            } else if is_checked
                && self.has_acl_file(message.port)
                && !users.iter().any(may_publish)
            {
                self.remark(Remark::Revoked, publish.topic);
            } else {
                by_name.insert(publish.topic, *id);
            }
        }
        by_name.into_values().collect()
    }

    fn has_acl_file(&self, port: u16) -> bool {
        self.owners
            .listeners_of(port)
            .all(|listener| listener.acl_file.is_some())
    }

    /// A bridge needs a session even if mosquitto has none, so that it gets the unreleased messages.
    fn bridge(&mut self, bridge: &Bridge) -> Selected<'a> {
        let mut filters = BTreeMap::<_, u8>::new();
        for topic in &bridge.definition.outbound {
            let qos = filters.entry(topic.filter.clone()).or_default();
            *qos = topic.qos.max(*qos);
        }
        let subscription = |(filter, qos)| {
            let options = SubscriptionOptions {
                no_local: true,
                retain_as_published: true,
                ..SubscriptionOptions::new(QoS::from_level(qos).expect("it was validated"))
            };
            (Cow::Owned(filter), options, None)
        };
        let key = SessionKey::new(
            bridge_client_id(&bridge.definition.name).into(),
            Identity::ANONYMOUS,
        );
        let mut sessions = self.source.database.sessions.iter();
        let stored = sessions.find(|session| session.client_id == bridge.local_client_id);
        Selected {
            keys: vec![(key, WEEK_S)],
            subscriptions: filters.into_iter().map(subscription).collect(),
            ..self.queues(stored.unwrap_or(&Session::default()))
        }
    }

    fn client(
        &mut self,
        session: &Session<'a>,
        previous: Option<&Session<'_>>,
    ) -> Option<Selected<'a>> {
        let client_id = session.client_id;
        let expiry_s = self.remaining_seconds(session);
        let users = self.owners.of(session, previous);
        let key_of = |user| SessionKey::new(client_id.into(), user);
        let mut keys = Vec::from_iter(users.likely.iter().map(|user| (key_of(user), expiry_s)));
        keys.extend(
            users
                .may_be_anonymous
                .then(|| (key_of(Identity::ANONYMOUS), expiry_s.min(WEEK_S))),
        );
        let is_too_long = keys
            .iter()
            .any(|(key, _)| key.as_str().len() > SessionKey::BYTES_MAX);
        let obstacle = [
            (expiry_s == 0, Remark::ExpiredSession),
            (!can_connect(client_id) || is_too_long, Remark::ClientId),
            (keys.is_empty(), Remark::UnknownUser),
        ];
        if let Some((_, remark)) = obstacle.into_iter().find(|(applies, _)| *applies) {
            self.remark(remark, client_id);
            return None;
        }
        if keys.len() > 1 {
            self.remark(Remark::Duplicated, client_id);
        }
        let mut subscriptions = Vec::new();
        for (filter, options, id) in &session.subscriptions {
            if can_subscribe(filter) {
                subscriptions.push((Cow::Borrowed(*filter), *options, *id));
            } else {
                self.remark(Remark::Filter, filter);
            }
        }
        Some(Selected {
            keys,
            subscriptions,
            ..self.queues(session)
        })
    }

    /// `u32::MAX` if the session never expires.
    fn remaining_seconds(&self, session: &Session<'_>) -> u32 {
        let interval_s = session.expiry_interval_s.min(self.expiry_s_max);
        match session.expiry_ms {
            Some(expiry_ms) if interval_s < u32::MAX => {
                ((expiry_ms - self.now_ms) / 1_000).clamp(0, interval_s.into()) as u32
            }
            _ => interval_s,
        }
    }

    /// The messages of `session`, without keys and subscriptions.
    fn queues(&mut self, session: &Session<'a>) -> Selected<'a> {
        let (mut outbound, mut packet_ids) =
            (self.stored(session, &session.outbound), BTreeSet::from([0]));
        for delivery in &mut outbound {
            delivery.is_sent &=
                delivery.qos != QoS::AtMostOnce && packet_ids.insert(delivery.packet_id);
        }
        let messages = &self.source.database.messages;
        outbound.retain(|delivery| {
            delivery.is_sent
                || !delivery.is_received && !self.has_expired(&messages[&delivery.message])
        });
        outbound.sort_by_key(|delivery| !delivery.is_sent);
        // mosquitto queues a copy for each matching subscription, and we one for all.
        outbound.dedup_by(|next, kept| {
            let is_copy = !next.is_sent && !kept.is_sent && next.message == kept.message;
            if is_copy {
                kept.qos = kept.qos.max(next.qos);
            }
            is_copy
        });
        if outbound.len() > QUEUE_MESSAGES_MAX {
            outbound.truncate(QUEUE_MESSAGES_MAX);
            self.remark(Remark::LongQueue, session.client_id);
        }
        Selected {
            keys: Vec::new(),
            last_packet_id: session.last_packet_id,
            subscriptions: Vec::new(),
            outbound,
            inbound: self.stored(session, &session.inbound),
        }
    }

    /// Those of the `deliveries` of `session` whose messages can be imported.
    fn stored(&mut self, session: &Session<'a>, deliveries: &[Delivery]) -> Vec<Delivery> {
        let mut stored = Vec::new();
        for delivery in deliveries {
            match self.source.database.messages.get(&delivery.message) {
                Some(message)
                    if message.publish.topic.starts_with("$SYS/") && !is_storable(message) =>
                {
                    self.remark(Remark::SystemMessage, message.publish.topic);
                }
                Some(message) if !is_storable(message) => {
                    self.remark(Remark::Unstorable, message.publish.topic)
                }
                Some(_) => stored.push(*delivery),
                None => self.remark(Remark::MissingMessage, session.client_id),
            }
        }
        stored
    }
}

impl<'a> Selected<'a> {
    fn with_offsets(&self, messages: &Messages<'_>) -> Vec<ImportedSession<'a>> {
        let queued = |delivery: &Delivery| QueuedMessage {
            index: messages.delivered[&delivery.message],
            qos: delivery.qos,
            retain: delivery.retain,
            packet_id: if delivery.is_sent {
                delivery.packet_id
            } else {
                0
            },
            is_received: delivery.is_received,
        };
        let unreleased =
            |delivery: &Delivery| (delivery.packet_id, messages.unreleased[&delivery.message]);
        let session = |(key, expiry_s): &(SessionKey, u32)| ImportedSession {
            key: key.clone(),
            expiry_s: *expiry_s,
            last_packet_id: self.last_packet_id,
            subscriptions: self.subscriptions.clone(),
            queue: self.outbound.iter().map(queued).collect(),
            unreleased: self.inbound.iter().map(unreleased).collect(),
        };
        self.keys.iter().map(session).collect()
    }
}
