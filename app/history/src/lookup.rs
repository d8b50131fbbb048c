//! Gets schemas and birth messages for a decoder or an encoder, through a Kafka listener.

use highwater_client::kafka::Client;
use highwater_protocol_admin::history::{HistoryQuery, HistorySource, Refusal};
use highwater_schema::{Lookup, LookupError};

use crate::HistoryError;
use crate::stream::{self, Visit};

/// Most devices were born within a day, and a search of all time may reach into the object store.
const RECENT_MS: i64 = 24 * 3_600_000;

/// The memory for the messages of one search.
const SEARCH_BYTES: usize = 4 << 20;

/// A [`Lookup`] with the rights of the client's user.
pub struct ClientLookup(pub Client);

impl Lookup for ClientLookup {
    fn get(&mut self, path: &str) -> Result<Vec<u8>, LookupError> {
        match self.0.call_registry("GET", path, Vec::new()) {
            Ok((200, body)) => Ok(body.into()),
            Ok((..500, body)) => Err(LookupError::Unusable(registry_message(&body))),
            Ok((_, body)) => Err(LookupError::Unavailable(registry_message(&body))),
            Err(error) => Err(LookupError::Unavailable(error.to_string())),
        }
    }

    fn last_message(
        &mut self,
        name: &str,
        time_ms: i64,
    ) -> Result<Option<(i64, Vec<u8>)>, LookupError> {
        let recent = time_ms.saturating_sub(RECENT_MS)..time_ms.saturating_add(1);
        let earlier = i64::MIN..recent.start;
        let mut last = None;
        for times in [recent, earlier] {
            let query = HistoryQuery {
                source: HistorySource::Mqtt(vec![name.to_owned()]),
                since_ms: times.start,
                until_ms: times.end,
            };
            let progress = &mut |_, _, _| Ok(());
            let visit: &mut Visit<'_> = &mut |_, entry| {
                last = Some((entry.timestamp, entry.value.unwrap_or_default().to_vec()));
                Ok(())
            };
            match stream::read(&mut self.0, &query, SEARCH_BYTES, progress, visit) {
                Ok(()) if last.is_some() => break,
                Ok(()) => {}
                Err(HistoryError::Refused(Refusal::Invalid(why) | Refusal::Denied(why))) => {
                    return Err(LookupError::Unusable(why));
                }
                Err(error) => return Err(LookupError::Unavailable(error.to_string())),
            }
        }
        Ok(last)
    }
}

/// The message in the `body` of a registry's response with an error.
#[must_use]
pub fn registry_message(body: &[u8]) -> String {
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let message = json["message"].as_str();
    message.unwrap_or("The registry has failed.").to_owned()
}
