//! Presence records: each connection has one connect and one disconnect record in
//! `__mqtt_presence`, in order for each client id, whatever happens to its broker.

use std::collections::{BTreeMap, BTreeSet};

use highwater_metadata::state::PRESENCE_TOPIC;
use highwater_timeline::Actor;
use highwater_timeline::text::joined;
use serde::Deserialize;

use crate::cluster::{Cursor, LogFiles};
use crate::history::Failure;
use crate::run::Run;
use crate::workloads::mqtt::history::{Connection, MqttHistory};

/// Everything that was ever committed in the topic.
#[derive(Debug, Default)]
pub struct PresenceLog {
    records: Vec<PresenceRecord>,
    end: u64,
    /// Whether presence was off at times, so that a closed connection may have no records.
    pub is_toggled: bool,
    /// What the subscribers of `$presence/#` believe, by their name. Removing one stops it.
    pub views: BTreeMap<String, OnlineClients>,
}

/// The address of each client id that is online.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct OnlineClients(BTreeMap<String, String>);

impl OnlineClients {
    /// Applies the payload of a message.
    pub fn receive(&mut self, payload: &[u8]) {
        self.apply(&serde_json::from_slice(payload).expect("it is JSON"));
    }

    fn apply(&mut self, record: &PresenceRecord) {
        match record.reason {
            None => self
                .0
                .insert(record.client_id.clone(), record.address.clone()),
            Some(_) => self.0.remove(&record.client_id),
        };
    }
}

#[derive(Debug, Deserialize)]
struct PresenceRecord {
    client_id: String,
    address: String,
    broker: u8,
    /// `None` in a connect record.
    reason: Option<String>,
}

/// Brings [`MqttHistory::presence`] up to date with all running brokers.
pub fn observe(run: &Run) {
    let mut history = run.history.borrow_mut();
    let log = &mut history.mqtt_mut().presence;
    for (node, broker) in run.cluster.brokers() {
        let catalog = broker.catalog();
        let topic = catalog.named(PRESENCE_TOPIC).into_iter();
        for partition in topic.flat_map(|topic| topic.online_partitions()) {
            let (mut cursor, to) = (Cursor::default(), partition.offsets().high_watermark.0);
            cursor.offset = log.end;
            LogFiles::of(node, partition).read_batches(&mut cursor, to, |_, stored| {
                let frames = stored.frames().map_while(Result::ok);
                let values = frames.filter_map(|it| it.value.filter(|_| it.offset.0 >= log.end));
                let parse =
                    |value| serde_json::from_slice::<PresenceRecord>(value).expect("it is JSON");
                log.records.extend(values.map(parse));
            });
            log.end = cursor.offset;
        }
    }
}

/// Compares the records with the connections.
///
/// # Errors
/// A violation, or a liveness failure while a record is missing.
pub fn check(history: &MqttHistory) -> Result<(), Failure> {
    let client_ids: BTreeSet<_> = history.connections.iter().map(|it| &it.client_id).collect();
    check_views(&history.presence)?;
    client_ids.into_iter().try_for_each(|client_id| {
        let (records, connections) = (history.presence.records.iter(), history.connections.iter());
        let records: Vec<_> = records.filter(|it| it.client_id == *client_id).collect();
        let connections: Vec<_> = connections
            .filter(|it| it.client_id == *client_id)
            .collect();
        check_order(&records)?;
        check_counts(history, client_id, &records, &connections)?;
        check_last(history, &records, &connections)
    })
}

/// Checks that each subscriber has the state that follows from all records, whenever it subscribed.
fn check_views(log: &PresenceLog) -> Result<(), Failure> {
    let mut online = OnlineClients::default();
    log.records.iter().for_each(|it| online.apply(it));
    let is_wrong =
        |(name, view): &(&String, &OnlineClients)| **view != online || !view.0.contains_key(*name);
    log.views
        .iter()
        .find(is_wrong)
        .map_or(Ok(()), |(name, view)| {
            Err(Failure::liveness(
                "presence state: a subscriber learns who is online",
                format!("{name} has {view:?}, and the records give {online:?}"),
            ))
        })
}

const ORDER: &str =
    "presence order: the records of a client id alternate between a connect and its disconnect";
const DELIVERY: &str = "presence delivery: every connection has a connect record, and a disconnect record once it has ended";

fn check_order(records: &[&PresenceRecord]) -> Result<(), Failure> {
    let is_valid = |pair: &[&PresenceRecord]| {
        let connect = pair[0];
        connect.reason.is_none()
            && pair.get(1).is_none_or(|it| {
                it.reason.is_some()
                    && (it.broker, &it.address) == (connect.broker, &connect.address)
            })
    };
    match records.chunks(2).find(|pair| !is_valid(pair)) {
        Some(pair) => Err(Failure::safety(
            ORDER,
            format!("these records are no pair: {}", joined(pair)),
        )
        .about(Actor::Session(pair[0].client_id.to_owned()))),
        None => Ok(()),
    }
}

/// A CONNECT whose CONNACK did not arrive may have a record too.
fn check_counts(
    history: &MqttHistory,
    client_id: &str,
    records: &[&PresenceRecord],
    connections: &[&Connection],
) -> Result<(), Failure> {
    for node in connections
        .iter()
        .map(|it| it.node)
        .collect::<BTreeSet<_>>()
    {
        let count = |reason: Option<&str>| {
            records
                .iter()
                .filter(|it| it.broker == node && it.reason.as_deref() == reason)
                .count()
        };
        let opened = || connections.iter().filter(|it| it.node == node);
        let accepted = opened().filter(|it| it.accepted.is_some()).count();
        let (connects, disconnects) = (count(None), count(Some("disconnect")));
        let what = format!(
            "{client_id} was accepted {accepted} times by broker {node}; the records show \
             {connects} connects and {disconnects} normal disconnects"
        );
        if connects > opened().count()
            || disconnects > opened().filter(|it| it.sent_disconnect).count()
        {
            let property = "no invented presence: a record reports what a client did, once";
            return Err(Failure::safety(property, what).about(Actor::Session(client_id.to_owned())));
        }
        if connects < accepted && !history.presence.is_toggled {
            return Err(
                Failure::liveness(DELIVERY, what).about(Actor::Session(client_id.to_owned()))
            );
        }
    }
    Ok(())
}

/// Checks that the last record tells whether the client is connected.
fn check_last(
    history: &MqttHistory,
    records: &[&PresenceRecord],
    connections: &[&Connection],
) -> Result<(), Failure> {
    let open = connections.iter().find(|it| it.end.is_none());
    // A takeover that does not reach a broker ends its connection only at the coordinator.
    let may_be_fenced = |open: &Connection| {
        connections.iter().any(|rival| {
            rival.end.is_some()
                && rival.may_have_missed_peer
                && history.may_connect_after(rival, open.opened)
        })
    };
    let Some(last) = records.last() else {
        let missing = open.filter(|it| it.accepted.is_some() && !may_be_fenced(it));
        return missing.map_or(Ok(()), |it| {
            Err(Failure::liveness(DELIVERY, format!("{} has no record", it.client_id)).about(*it))
        });
    };
    match open {
        None if last.reason.is_some() => Ok(()),
        Some(open) if last.reason.is_none() && last.broker == open.node || may_be_fenced(open) => {
            Ok(())
        }
        _ => {
            let node = open.map(|it| it.node);
            let what = format!("the last record is {last}; connected to broker: {node:?}");
            Err(Failure::liveness(DELIVERY, what).about(Actor::Session(last.client_id.to_owned())))
        }
    }
}

impl std::fmt::Display for PresenceRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            client_id,
            address,
            broker,
            reason,
        } = self;
        let kind = reason
            .as_ref()
            .map_or("connect".to_owned(), |it| format!("disconnect ({it})"));
        write!(
            f,
            "the {kind} of {client_id} from {address} on broker {broker}"
        )
    }
}
