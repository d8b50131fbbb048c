//! Decodes the records of a query, in time order.

use highwater_client::kafka::Client;
use highwater_protocol_admin::history::{HistoryEntry, HistoryQuery, HistorySource, Refusal};
use highwater_protocol_mqtt::topic;
use highwater_record::Headers;
use highwater_schema::{Decoded, Decoder, Message, sparkplug};
use memchr::memmem::Finder;

use crate::HistoryError::{self, Lookup};
use crate::stream::{self, Visit};
use crate::{ClientLookup, Progress};

/// What to read, and how.
pub struct Reader<'a> {
    /// The connection.
    pub client: Client,
    /// The records.
    pub query: HistoryQuery,
    /// Only those whose name or value, stored or decoded, contains this text.
    pub search: String,
    /// About how many bytes of records are held to sort them.
    pub bytes_max: usize,
    /// See [`Progress`].
    pub progress: Box<Progress<'a>>,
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
        mut self,
        visit: &mut dyn FnMut(&Found<'_>) -> Result<(), HistoryError>,
    ) -> Result<(), HistoryError> {
        let (client, query) = (&mut self.client, &self.query);
        if query.since_ms >= query.until_ms {
            let why = "The range of time is empty: its end must be after its start.";
            return Err(Refusal::Invalid(why.to_owned()).into());
        }
        client.discover()?;
        let mut decoder = Decoder::new(match &query.source {
            HistorySource::Kafka { topic, .. } => Some(topic),
            HistorySource::Mqtt(_) => None,
        });
        let mut lookup = ClientLookup(client.sibling());
        // A device that is born again within the range may change its aliases.
        let widened = with_births(query)
            .filter(|widened| !matches!(client.plan_history(widened), Ok(Err(_))));
        let finder = Finder::new(&self.search);
        let decode: &mut Visit<'_> = &mut |partition, entry| {
            let name = entry.name.unwrap_or_default();
            let message = Message {
                name,
                time_ms: entry.timestamp,
                has_guid: !entry.headers.is_empty()
                    && Headers::new(entry.headers).any(|(key, _)| Decoder::is_guid_header(key)),
                value: entry.value.unwrap_or_default(),
            };
            let value = decoder.value(&mut lookup, message).map_err(Lookup)?;
            let key = decoder.key(&mut lookup, name).map_err(Lookup)?;
            let found = Found {
                partition,
                entry,
                key,
                value,
            };
            let is_selected = widened.is_none() || selects(&query.source, name);
            if is_selected && (self.search.is_empty() || found.contains(&finder)) {
                visit(&found)?;
            }
            Ok(())
        };
        let query = widened.as_ref().unwrap_or(query);
        stream::read(client, query, self.bytes_max, &mut self.progress, decode)
    }
}

/// `query` with the Sparkplug birth messages that it needs; `None` if it lacks none.
fn with_births(query: &HistoryQuery) -> Option<HistoryQuery> {
    let mut widened = query.clone();
    match &mut widened.source {
        HistorySource::Mqtt(filters) => {
            let names = filters.iter().map(String::as_str);
            filters.extend(Vec::from_iter(names.filter_map(sparkplug::birth_filter)));
        }
        HistorySource::Kafka { keys, .. } => {
            let names = keys.iter().filter_map(|key| str::from_utf8(key).ok());
            let births = names.filter_map(sparkplug::birth_filter);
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
    /// Whether the name or the value, stored or decoded, contains the text of `finder`.
    fn contains(&self, finder: &Finder<'_>) -> bool {
        let has = |bytes: &[u8]| finder.find(bytes).is_some();
        let has_decoded = |decoded: &Decoded| matches!(decoded, Decoded::Json { text, .. } if has(text.as_bytes()));
        let mut stored = self.entry.name.into_iter().chain(self.entry.value);
        stored.any(has) || has_decoded(&self.key) || has_decoded(&self.value)
    }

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
