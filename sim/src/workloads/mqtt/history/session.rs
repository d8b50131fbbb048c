//! One MQTT session as its client saw it: subscriptions and deliveries over all its connections.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_protocol_mqtt::{QoS, SubscriptionOptions, topic};
use highwater_timeline::text::joined;

/// A session. One that is not stored has a single connection.
#[derive(Clone, Debug, Default)]
pub struct Session {
    /// The connection that began the session, and then those that resumed it.
    pub connections: Vec<usize>,
    /// The subscriptions, each with a different filter.
    pub subscriptions: Vec<Subscription>,
    /// The PUBLISH packets that the client received, in order.
    pub deliveries: Vec<Delivery>,
    /// The packet id of each QoS 2 delivery that awaits its PUBREL, with its position in
    /// `deliveries`.
    pub unreleased: BTreeMap<u16, usize>,
    /// The PUBREL packets that the client received, each with the number of deliveries before it.
    pub releases: Vec<(usize, Arrival)>,
}

/// A PUBLISH or PUBREL that a subscriber read.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    pub connection: usize,
    pub at: Duration,
    pub packet_id: u16,
    /// Whether the client responded.
    pub is_acked: bool,
}

/// One filter of a SUBSCRIBE.
#[derive(Clone, Debug)]
pub struct Subscription {
    /// The topic filter.
    pub filter: &'static str,
    /// For a replay, its start in ms since the Unix epoch; 0 stands for `earliest`.
    pub replay_from_ms: Option<i64>,
    /// The options.
    pub options: SubscriptionOptions,
    /// The subscription identifier.
    pub id: Option<u32>,
    /// The SUBSCRIBE request.
    pub subscribe: Request,
    /// The UNSUBSCRIBE request.
    pub unsubscribe: Option<Request>,
    /// Whether a deposed leader may have determined where the subscription starts. After a suspend,
    /// a broker considers itself the leader until its next heartbeat, or until its lease expires.
    pub may_start_early: bool,
}

/// A request and its response. A client repeats an unanswered request when it resumes its session.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// When the request was first sent.
    pub sent: Duration,
    /// The connection on which the request was first sent.
    pub connection: usize,
    /// How often the request was sent.
    pub attempts: usize,
    /// When the response arrived.
    pub acked: Option<Duration>,
}

/// A PUBLISH that a subscriber received. Its topic, payload and properties are those of `message`.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The message.
    pub message: usize,
    /// The connection.
    pub connection: usize,
    /// When the packet was read.
    pub at: Duration,
    /// The QoS of the packet.
    pub qos: QoS,
    /// The retain flag of the packet.
    pub retain: bool,
    /// The DUP flag of the packet.
    pub dup: bool,
    /// The packet id; 0 at QoS 0.
    pub packet_id: u16,
    /// The subscription identifiers.
    pub ids: Vec<u32>,
    /// Whether the client responded with PUBACK or PUBREC.
    pub is_acked: bool,
    /// Whether the message came through a shared subscription.
    pub is_shared: bool,
    /// The position of the QoS 2 delivery that had this packet id and was not released yet. A
    /// client discards a QoS 2 packet in that case.
    pub repeats: Option<usize>,
}

impl Delivery {
    /// What a PUBLISH has in common with a PUBREL.
    pub fn arrival(&self) -> Arrival {
        Arrival {
            connection: self.connection,
            at: self.at,
            packet_id: self.packet_id,
            is_acked: self.is_acked,
        }
    }
}

impl Subscription {
    /// The filter as SUBSCRIBE and UNSUBSCRIBE have it.
    pub fn full_filter(&self) -> String {
        match self.replay_from_ms {
            None => self.filter.to_owned(),
            Some(0) => format!("$replay/earliest,notify/{}", self.filter),
            Some(ms) => format!("$replay/{ms}/{}", self.filter),
        }
    }
}

impl Session {
    /// Whether the client has asked for a replay.
    pub fn has_replay(&self) -> bool {
        self.subscriptions
            .iter()
            .any(|it| it.replay_from_ms.is_some())
    }

    /// The connection that has the session now, or had it last.
    pub fn last_connection(&self) -> usize {
        *self.connections.last().expect("a session has a connection")
    }

    /// The shared subscription. A session has at most one.
    pub fn shared_subscription(&self) -> Option<&Subscription> {
        let mut all = self.subscriptions.iter();
        all.find(|one| topic::is_shared(one.filter))
    }

    /// Whether `delivery` is a retained message that a SUBSCRIBE asked for.
    pub fn is_retained(&self, delivery: &Delivery) -> bool {
        let mut all = self.subscriptions.iter();
        delivery.retain && !all.any(|one| one.options.retain_as_published)
    }

    /// Whether the delivery at `position` resends an earlier one with its packet id.
    pub fn is_resend(&self, position: usize) -> bool {
        let delivery = &self.deliveries[position];
        let is_original = |other: &Delivery| {
            (other.message, other.packet_id) == (delivery.message, delivery.packet_id)
                && other.connection != delivery.connection
        };
        match delivery.qos {
            QoS::ExactlyOnce => delivery.repeats.is_some(),
            _ => delivery.dup && self.deliveries[..position].iter().rev().any(is_original),
        }
    }
}

impl std::fmt::Display for Delivery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            connection,
            at,
            packet_id,
            ..
        } = self;
        write!(
            f,
            "on connection {connection} at {at:.3?} (QoS {}, packet id {packet_id}",
            self.qos.level()
        )?;
        let ids = format!("subscription ids {}", joined(&self.ids));
        let flags = [
            (self.dup, "DUP"),
            (self.retain, "RETAIN"),
            (!self.ids.is_empty(), &ids),
        ];
        for (_, flag) in flags.iter().filter(|it| it.0) {
            write!(f, ", {flag}")?;
        }
        f.write_str(")")
    }
}

impl std::fmt::Display for Subscription {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} (QoS {}, since {:.3?}",
            self.full_filter(),
            self.options.qos.level(),
            self.subscribe.sent
        )?;
        if let Some(request) = self.unsubscribe {
            write!(f, " until {:.3?}", request.sent)?;
        }
        if let Some(id) = self.id {
            write!(f, ", id {id}")?;
        }
        f.write_str(if self.options.retain_as_published {
            ", retain as published)"
        } else {
            ")"
        })
    }
}
