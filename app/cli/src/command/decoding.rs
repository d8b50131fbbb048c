//! `--decode` of `consume` and `sub`: keys and values as JSON, by their registered schemas.

use std::io;
use std::time::{Duration, Instant};

use highwater_client::kafka::Client;
use highwater_history::ClientLookup;
use highwater_schema::{Decoded, Decoder, Lookup, LookupError, Message};
use serde_json::{Map, Value};

use super::failure::Failure;
use super::output;

/// After this time, the decoder is refreshed.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Opens a connection to a Kafka listener.
type Connect = Box<dyn Fn() -> Result<Client, Failure> + Send>;

/// Decodes the records of one command. It connects when it first needs to.
pub(super) struct Decoding {
    decoder: Decoder,
    lookup: LazyLookup,
    retried_at: Instant,
    /// The reason that was printed last.
    noted: String,
}

impl Decoding {
    pub(super) fn new(topic: Option<&str>, connect: Connect) -> Self {
        Self {
            decoder: Decoder::new(topic),
            lookup: LazyLookup {
                connect,
                connected: None,
                has_warned: false,
            },
            retried_at: Instant::now(),
            noted: String::new(),
        }
    }

    /// # Errors
    /// If the registry is unavailable. The record must not be printed or acknowledged then.
    pub(super) fn value(&mut self, message: Message<'_>) -> io::Result<Decoded> {
        if self.retried_at.elapsed() >= RETRY_INTERVAL {
            self.decoder.refresh();
            self.retried_at = Instant::now();
        }
        let decoded = self.decoder.value(&mut self.lookup, message);
        self.report(decoded)
    }

    /// Like [`Decoding::value`].
    pub(super) fn key(&mut self, bytes: &[u8]) -> io::Result<Decoded> {
        let decoded = self.decoder.key(&mut self.lookup, bytes);
        self.report(decoded)
    }

    fn report(&mut self, decoded: Result<Decoded, String>) -> io::Result<Decoded> {
        if let Ok(Decoded::Failed(why)) = &decoded
            && *why != self.noted
        {
            output::note(&format!("Not decoded, and shown as bytes: {why}"));
            why.clone_into(&mut self.noted);
        }
        decoded.map_err(|why| io::Error::other(Failure::failed(format!("cannot decode: {why}"))))
    }
}

/// `fields` as JSON text, in which each of `parts` replaces the bytes of its name. Decoded JSON is inserted
/// as it is, so that it keeps the order of its fields and the digits of its numbers.
pub(super) fn json_with(mut fields: Map<String, Value>, parts: &[(&str, &Decoded)]) -> String {
    let mut inserted = String::new();
    for (name, decoded) in parts {
        match decoded {
            Decoded::Plain => {}
            Decoded::Failed(why) => {
                drop(fields.insert(format!("{name}_error"), why.as_str().into()))
            }
            Decoded::Json {
                text, schema_id, ..
            } => {
                fields.remove(*name);
                fields.remove(&format!("{name}_base64"));
                fields.extend(schema_id.map(|id| (format!("{name}_schema_id"), id.into())));
                inserted.extend([",\"", name, "\":", text]);
            }
        }
    }
    let mut text = Value::Object(fields).to_string();
    text.insert_str(text.len() - 1, &inserted);
    text
}

/// The JSON of `decoded`, or else `bytes`.
pub(super) fn shown<'a>(decoded: &'a Decoded, bytes: &'a [u8]) -> &'a [u8] {
    match decoded {
        Decoded::Json { text, .. } => text.as_bytes(),
        Decoded::Plain | Decoded::Failed(_) => bytes,
    }
}

struct LazyLookup {
    connect: Connect,
    connected: Option<ClientLookup>,
    has_warned: bool,
}

impl LazyLookup {
    fn connected(&mut self) -> Result<&mut ClientLookup, String> {
        if self.connected.is_none() {
            let client = (self.connect)().map_err(|failure| failure.message)?;
            self.connected = Some(ClientLookup(client));
        }
        Ok(self.connected.as_mut().expect("it was just set"))
    }
}

impl Lookup for LazyLookup {
    fn get(&mut self, path: &str) -> Result<Vec<u8>, LookupError> {
        let lookup = self.connected().map_err(LookupError::Unavailable)?;
        lookup.get(path)
    }

    /// Without a Kafka listener, Sparkplug is still decoded, with the birth messages that arrive.
    fn last_message(
        &mut self,
        name: &str,
        time_ms: i64,
    ) -> Result<Option<(i64, Vec<u8>)>, LookupError> {
        if self.has_warned {
            return Ok(None);
        }
        match self.connected() {
            Ok(lookup) => lookup.last_message(name, time_ms),
            Err(why) => {
                output::note(&format!(
                    "Earlier birth messages are not read, so metrics may lack their names: {why}"
                ));
                self.has_warned = true;
                Ok(None)
            }
        }
    }
}
