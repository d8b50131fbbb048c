//! Selects the messages of the database that are imported, and gives each its offset.

use std::collections::{BTreeMap, BTreeSet};

use highwater_frontend_mqtt::import::{ImportedMessage, bridge_client_id, can_store};
use highwater_protocol_mqtt::{Properties, Publish};

use super::owners::Owners;
use crate::bridges::Bridge;
use crate::database::{Database, Message};

/// The ids of the messages that something needs.
#[derive(Default)]
pub(super) struct Needed {
    pub(super) retained: BTreeSet<u64>,
    pub(super) queued: BTreeSet<u64>,
    /// Those that await a PUBREL, in order. mosquitto has not delivered them yet.
    pub(super) unreleased: Vec<u64>,
}

/// The records of `mqtt.messages`.
pub(super) struct Messages<'a> {
    pub(super) records: Vec<ImportedMessage<'a>>,
    /// The index of each retained or queued message. They come first.
    pub(super) delivered: BTreeMap<u64, usize>,
    /// The index of each message that awaits a PUBREL.
    pub(super) unreleased: BTreeMap<u64, usize>,
}

impl<'a> Messages<'a> {
    /// All `needed` messages are in `database`.
    pub(super) fn new(
        database: &Database<'a>,
        needed: &Needed,
        bridges: &[Bridge],
        owners: &Owners<'_>,
    ) -> Self {
        let mut messages = Self {
            records: Vec::new(),
            delivered: BTreeMap::new(),
            unreleased: BTreeMap::new(),
        };
        let record = |message: &Message<'a>, retain| {
            // No Local keeps a bridge from returning what it has received.
            let bridge = bridges
                .iter()
                .find(|bridge| bridge.local_client_id == message.client_id);
            ImportedMessage {
                publish: Publish {
                    retain,
                    ..message.publish
                },
                client_id: bridge.map_or(message.client_id.to_owned(), |bridge| {
                    bridge_client_id(&bridge.definition.name)
                }),
                // Consumers trust the name, so it must be one that a client would have had here.
                user: message
                    .user
                    .filter(|user| owners.users_of(message.port, Some(user)).iter().eq([user])),
                expiry_ms: message.expiry_ms,
            }
        };
        for id in needed.retained.union(&needed.queued) {
            messages.delivered.insert(*id, messages.records.len());
            // A queued message that was replaced or cleared must not become retained again.
            messages
                .records
                .push(record(&database.messages[id], needed.retained.contains(id)));
        }
        for id in &needed.unreleased {
            messages.unreleased.entry(*id).or_insert_with(|| {
                let message = &database.messages[id];
                messages
                    .records
                    .push(record(message, message.publish.retain));
                messages.records.len() - 1
            });
        }
        messages
    }
}

/// Whether the log can hold all of `message`.
pub(super) fn is_storable(message: &Message<'_>) -> bool {
    can_store(&message.publish) && are_valid(message.publish.properties)
}

/// Iteration ends at the first invalid property, which would drop the others.
fn are_valid(mut properties: Properties<'_>) -> bool {
    while !properties.as_bytes().is_empty() {
        if properties.next().is_none() {
            return false;
        }
    }
    true
}
