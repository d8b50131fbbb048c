//! Adds the decoded JSON to the records of a response, searches in it, and encodes what is published.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use highwater_history::ClientLookup;
use highwater_metadata::acl::Identity;
use highwater_registry::Snapshot;
use highwater_schema::limits::{RECORD_MEMORY_MAX, json_memory};
use highwater_schema::{Decoded, Decoder, Encoder, LookupError, Message};
use highwater_server::browser::{BytesView, DecodedSearch, DecodedView, RecordView};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::{ApiError, AppState, blocking};

/// Where decoded JSON is truncated, unless the whole record is requested.
const SHOWN_BYTES: usize = 16 << 10;

/// How long one search may decode. A scan checks its own time only between reads.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// A value, with what is needed to decode it.
pub(super) struct Item<'a> {
    pub(super) name: Vec<u8>,
    pub(super) time_ms: Option<i64>,
    pub(super) has_guid: bool,
    pub(super) key: Option<&'a mut BytesView>,
    pub(super) value: Option<&'a mut BytesView>,
    /// The partition and the offset.
    pub(super) place: (u32, u64),
}

/// A response that has records.
pub(super) trait Decodable: Serialize + Send + 'static {
    fn items(&mut self) -> Vec<Item<'_>>;
}

/// Reads the whole value at a partition and an offset.
pub(super) type ReadWhole = Box<dyn FnMut((u32, u64)) -> Option<BytesView> + Send>;

impl<'a> Item<'a> {
    pub(super) fn of(record: &'a mut RecordView) -> Self {
        let mut headers = record.kafka.iter().flat_map(|kafka| &kafka.headers);
        let has_guid = headers.any(|header| Decoder::is_guid_header(&bytes_of(&header.key)));
        let key = record.kafka.as_mut().and_then(|kafka| kafka.key.as_mut());
        let name = match &record.mqtt {
            Some(message) => message.topic.clone().into_bytes(),
            None => key.as_deref().map(bytes_of).unwrap_or_default(),
        };
        Self {
            name,
            time_ms: record.timestamp_ms,
            has_guid,
            key,
            value: record.value.as_mut(),
            place: (record.partition, record.offset),
        }
    }

    fn may_decode(&self) -> bool {
        let key = self.key.as_deref();
        self.may_decode_value() || key.is_some_and(|key| Decoder::may_decode(&[], &start_of(key)))
    }

    fn may_decode_value(&self) -> bool {
        let value = self.value.as_deref();
        self.has_guid || value.is_some_and(|view| Decoder::may_decode(&self.name, &start_of(view)))
    }
}

/// Responds with `body`, in which all that names a schema is decoded. See [`Decoder::new`] for `topic`.
pub(super) async fn respond(
    state: &AppState,
    who: Identity,
    mut body: impl Decodable,
    topic: Option<String>,
    is_full: bool,
    mut read_whole: ReadWhole,
) -> Result<Response, ApiError> {
    if !body.items().iter().any(Item::may_decode) {
        return Ok(Json(body).into_response());
    }
    let shown_bytes = if is_full { usize::MAX } else { SHOWN_BYTES };
    let work = move |client| {
        let (decoder, lookup) = (Decoder::new(topic.as_deref()), ClientLookup(client));
        decode_all(body.items(), decoder, lookup, shown_bytes, &mut read_whole);
        Json(body).into_response()
    };
    Ok(blocking::spawn(state, who, Box::new(work))?.await)
}

fn decode_all(
    mut items: Vec<Item<'_>>,
    mut decoder: Decoder,
    mut lookup: ClientLookup,
    shown_bytes: usize,
    read_whole: &mut ReadWhole,
) {
    let mut outage = None;
    // After one lookup has timed out, the others are not tried.
    let mut attempt = |decode: &mut dyn FnMut() -> Result<Decoded, String>| {
        let result = outage.clone().map_or_else(decode, Err);
        result.unwrap_or_else(|why| Decoded::Failed(outage.insert(why).clone()))
    };
    items.retain(Item::may_decode);
    items.sort_by_key(|item| std::cmp::Reverse((item.time_ms, item.place)));
    for item in items {
        let may_decode_value = item.may_decode_value();
        if let Some(key) = item.key.filter(|key| !key.is_truncated) {
            let decoded = attempt(&mut || decoder.key(&mut lookup, &bytes_of(key)));
            show(key, decoded, SHOWN_BYTES);
        }
        let Some(view) = item.value.filter(|_| may_decode_value) else {
            continue;
        };
        let whole = view.is_truncated.then(|| read_whole(item.place)).flatten();
        let whole = whole.as_ref().unwrap_or(view);
        let decoded = if whole.is_truncated {
            Decoded::Failed("only its start was read".to_owned())
        } else {
            let (time_ms, value) = (item.time_ms.unwrap_or(-1), &bytes_of(whole));
            decoder.rewind_to(time_ms);
            let message = Message {
                name: &item.name,
                time_ms,
                has_guid: item.has_guid,
                value,
            };
            attempt(&mut || decoder.value(&mut lookup, message))
        };
        show(view, decoded, shown_bytes);
    }
}

fn show(view: &mut BytesView, decoded: Decoded, shown_bytes: usize) {
    match decoded {
        Decoded::Plain => {}
        Decoded::Failed(why) => view.undecoded = Some(why),
        Decoded::Json {
            text,
            format,
            schema_id,
        } => {
            let json = text[..text.floor_char_boundary(shown_bytes)].to_owned();
            let is_truncated = json.len() < text.len();
            view.decoded = Some(DecodedView {
                json,
                is_truncated,
                format,
                schema_id,
            });
        }
    }
}

fn bytes_of(view: &BytesView) -> Vec<u8> {
    match (&view.text, &view.base64) {
        (Some(text), _) => text.clone().into_bytes(),
        (None, Some(base64)) => BASE64_STANDARD.decode(base64).unwrap_or_default(),
        (None, None) => Vec::new(),
    }
}

/// Enough of `view` to hold a schema id, whose first byte is no text.
fn start_of(view: &BytesView) -> Vec<u8> {
    let base64 = view.base64.as_deref().unwrap_or_default();
    let start = &base64[..base64.len().min(8)];
    BASE64_STANDARD.decode(start).unwrap_or_default()
}

/// What kept a search from looking into all records.
#[derive(Default)]
pub(super) struct SearchProblems {
    /// It has ended the page for this reason.
    pub(super) failure: Cell<Option<ApiError>>,
    /// Why a value was searched only as bytes.
    pub(super) undecoded: Cell<Option<String>>,
}

/// Searches for `text` in decoded keys and values. The request may `wait` for records.
pub(super) fn search(
    mut schemas: Snapshot,
    topic: &str,
    text: String,
    wait: Duration,
    problems: Rc<SearchProblems>,
) -> DecodedSearch {
    let (mut decoder, began) = (Decoder::new(Some(topic)), Instant::now());
    Box::new(move |name, value| {
        if !Decoder::may_decode(name, value) && !Decoder::may_decode(&[], name) {
            return false;
        }
        let fail = |why: String| {
            problems
                .failure
                .set(Some(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, why)));
            true
        };
        if began.elapsed() > SEARCH_TIMEOUT + wait {
            return fail("Decoding the records takes too long for a search.".to_owned());
        }
        let message = Message {
            name,
            time_ms: -1,
            has_guid: false,
            value,
        };
        let key = decoder.key(&mut schemas, name);
        let value = decoder.value(&mut schemas, message);
        if let Ok(Decoded::Failed(why)) = &value {
            problems.undecoded.set(Some(why.clone()));
        }
        [key, value].into_iter().any(|decoded| match decoded {
            Ok(Decoded::Json { text: json, .. }) => json.contains(&text),
            Ok(Decoded::Plain | Decoded::Failed(_)) => false,
            Err(why) => fail(why),
        })
    })
}

/// A document to encode with a registered schema.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Document {
    subject: String,
    version: Option<u32>,
    /// The name of a Protobuf message.
    message: Option<String>,
    json: Box<RawValue>,
}

impl Document {
    /// The bytes of the field `what`.
    pub(super) async fn encode(
        self,
        state: &AppState,
        who: &Identity,
        what: &'static str,
    ) -> Result<Bytes, ApiError> {
        let work = move |client| self.encode_with(&mut ClientLookup(client));
        let encoded = blocking::spawn(state, who.clone(), Box::new(work))?.await;
        encoded.map(Bytes::from).map_err(|error| {
            let (status, why) = match &error {
                LookupError::Unusable(why) => (StatusCode::BAD_REQUEST, why),
                LookupError::Unavailable(why) => (StatusCode::SERVICE_UNAVAILABLE, why),
            };
            let why = why.trim_end_matches('.');
            ApiError::new(status, format!("The {what} cannot be encoded: {why}."))
        })
    }

    fn encode_with(&self, lookup: &mut ClientLookup) -> Result<Vec<u8>, LookupError> {
        let encoder = Encoder::new(lookup, &self.subject, self.version, self.message.as_deref())?;
        if json_memory(self.json.get()) > RECORD_MEMORY_MAX {
            return Err(LookupError::Unusable("it has too many values".to_owned()));
        }
        let json = self.json.get().as_bytes();
        encoder.encode(json).map_err(LookupError::Unusable)
    }
}
