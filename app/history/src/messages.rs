//! Decodes the records of a query, in time order.

use highwater_client::kafka::Client;
use highwater_protocol_admin::history::{HistoryEntry, HistoryQuery, HistorySource, Refusal};
use highwater_protocol_mqtt::topic;
use highwater_record::Headers;
use highwater_schema::{Decoded, Decoder, Message, sparkplug};
use memchr::memmem::Finder;

use crate::{ClientLookup, HistoryError, Progress, stream};

/// What to read, and how.
pub struct Reader<'a> {
    /// The connection.
    pub client: &'a mut Client,
    /// The records.
    pub query: HistoryQuery,
    /// Only those whose name or value, stored or decoded, contains this text.
    pub search: String,
    /// About how many bytes of records are held to sort them.
    pub bytes_max: usize,
    /// See [`Progress`].
    pub progress: &'a mut Progress<'a>,
}

/// One record of the result.
pub(crate) struct Found<'a> {
    pub(crate) partition: u32,
    pub(crate) entry: HistoryEntry<'a>,
    /// Always [`Decoded::Plain`] for an MQTT topic name.
    pub(crate) key: Decoded,
    pub(crate) value: Decoded,
}

impl Reader<'_> {
    /// Passes every record to `visit`.
    pub(crate) fn read(
        self,
        visit: &mut dyn FnMut(&Found<'_>) -> Result<(), HistoryError>,
    ) -> Result<(), HistoryError> {
        let Self {
            client,
            query,
            search,
            bytes_max,
            progress,
        } = self;
        if query.since_ms >= query.until_ms {
            return Err(Refusal::Invalid(
                "The range of time is empty: its end must be after its start.".to_owned(),
            )
            .into());
        }
        client.discover()?;
        let mut decoder = Decoder::new(match &query.source {
            HistorySource::Kafka { topic, .. } => Some(topic),
            HistorySource::Mqtt(_) => None,
        });
        let mut lookup = ClientLookup(client.sibling());
        // A device that is born again within the range may change its aliases.
        let widened = with_births(&query).filter(|widened| {
            client
                .plan_history(widened)
                .map_or(true, |plan| plan.is_ok())
        });
        let finder = Finder::new(&search);
        let has = |bytes: &[u8]| finder.find(bytes).is_some();
        let has_decoded = |decoded: &Decoded| matches!(decoded, Decoded::Json { text, .. } if has(text.as_bytes()));
        stream::read(
            client,
            widened.as_ref().unwrap_or(&query),
            bytes_max,
            progress,
            &mut |partition, entry| {
                let (name, bytes) = (
                    entry.name.unwrap_or_default(),
                    entry.value.unwrap_or_default(),
                );
                let message = Message {
                    name,
                    time_ms: entry.timestamp,
                    has_guid: !entry.headers.is_empty()
                        && Headers::new(entry.headers).any(|(key, _)| Decoder::is_guid_header(key)),
                    value: bytes,
                };
                let value = decoder
                    .value(&mut lookup, message)
                    .map_err(HistoryError::Lookup)?;
                let key = decoder
                    .key(&mut lookup, name)
                    .map_err(HistoryError::Lookup)?;
                let is_wanted = (widened.is_none() || selects(&query.source, name))
                    && (search.is_empty()
                        || has(name)
                        || has(bytes)
                        || has_decoded(&key)
                        || has_decoded(&value));
                if is_wanted {
                    visit(&Found {
                        partition,
                        entry,
                        key,
                        value,
                    })
                } else {
                    Ok(())
                }
            },
        )
    }
}

/// `query` with the Sparkplug birth messages that it needs; `None` if it lacks none.
fn with_births(query: &HistoryQuery) -> Option<HistoryQuery> {
    let mut widened = query.clone();
    match &mut widened.source {
        HistorySource::Mqtt(filters) => {
            let births = Vec::from_iter(
                filters
                    .iter()
                    .filter_map(|filter| sparkplug::birth_filter(filter)),
            );
            filters.extend(births);
        }
        HistorySource::Kafka { keys, .. } => {
            let births = keys
                .iter()
                .filter_map(|key| sparkplug::birth_filter(str::from_utf8(key).ok()?));
            keys.extend(Vec::from_iter(births.map(bytes::Bytes::from)));
        }
    }
    (widened != *query).then_some(widened)
}

fn selects(source: &HistorySource, name: &[u8]) -> bool {
    match source {
        HistorySource::Mqtt(filters) => str::from_utf8(name)
            .is_ok_and(|name| filters.iter().any(|filter| topic::matches(filter, name))),
        HistorySource::Kafka { keys, .. } => keys.iter().any(|key| key == name),
    }
}

impl Found<'_> {
    /// The value as JSON, if it is decoded or is JSON text.
    pub(crate) fn json(&self) -> Option<&str> {
        match &self.value {
            Decoded::Json { text, .. } => Some(text),
            Decoded::Plain => crate::fields::as_json(self.entry.value?),
            Decoded::Failed(_) => None,
        }
    }

    /// Why the value or the key is not decoded.
    pub(crate) fn failure(&self) -> Option<String> {
        match (&self.value, &self.key) {
            (Decoded::Failed(why), _) => Some(format!("not decoded: {why}")),
            (_, Decoded::Failed(why)) => Some(format!("the key is not decoded: {why}")),
            _ => None,
        }
    }
}
