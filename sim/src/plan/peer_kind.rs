//! The names by which faults select the messages between brokers. The numbers are those of
//! `docs/format/peer.md`, so that the simulator checks that page too.

use Selector::{Frame, Requests, Responses};

// The kinds of frames that have a request key.
const REQUEST: u8 = 1;
const RESPONSE: u8 = 2;
const REJECTION: u8 = 3;

/// The position of the key in a frame without its length prefix.
const KEY_AT: usize = 9;

/// Selects messages by the kind of their frame or by the key of their request.
enum Selector {
    Frame(u8),
    Requests(&'static [u16]),
    /// The responses that are not rejections.
    Responses(&'static [u16]),
}

const KINDS: [(&str, Selector); 42] = [
    ("ping", Frame(0)),
    ("discover", Requests(&[1])),
    ("join", Requests(&[2])),
    ("register", Requests(&[3])),
    ("heartbeat", Requests(&[4])),
    ("alter-isr", Requests(&[5])),
    ("producer-ids", Requests(&[6])),
    ("sealed", Requests(&[7])),
    ("lost", Requests(&[8])),
    ("unreadable", Requests(&[9])),
    ("log-end-offsets", Requests(&[10])),
    ("create-topics", Requests(&[11])),
    ("fetch", Requests(&[20])),
    ("segment", Requests(&[21])),
    ("records", Requests(&[22])),
    ("compacted-records", Requests(&[23])),
    ("append", Requests(&[30])),
    ("read", Requests(&[32])),
    ("committed-end", Requests(&[33])),
    ("forward", Requests(&[100])),
    ("transaction", Requests(&[101, 102])),
    ("share-state", Requests(&[105])),
    (
        "mqtt",
        Requests(&[200, 201, 202, 203, 204, 205, 206, 207, 208]),
    ),
    ("rejected", Frame(REJECTION)),
    ("discovered", Responses(&[1])),
    ("joined", Responses(&[2])),
    ("registered", Responses(&[3, 8, 9, 10])),
    ("heartbeat-ack", Responses(&[4])),
    ("isr-altered", Responses(&[5, 7])),
    ("producer-id-block", Responses(&[6])),
    ("committed", Responses(&[11, 30, 102])),
    ("fetched", Responses(&[20])),
    ("chunk", Responses(&[21, 22, 32])),
    ("compacted-records-response", Responses(&[23])),
    ("offsets", Responses(&[31, 33, 203])),
    ("forwarded", Responses(&[100])),
    ("verified", Responses(&[101])),
    ("share-state-response", Responses(&[105])),
    ("claimed", Responses(&[200])),
    ("retained", Responses(&[201])),
    ("quorum", Frame(4)),
    ("progress", Frame(5)),
];

/// All names.
pub fn names() -> impl Iterator<Item = &'static str> {
    KINDS.iter().map(|(name, _)| *name)
}

/// The name of `frame`, which excludes the length prefix.
pub fn name_of(frame: &[u8]) -> Option<&'static str> {
    let kind = *frame.first()?;
    let key = frame.get(KEY_AT..).and_then(<[u8]>::first_chunk);
    let has_key = |keys: &[u16]| key.is_some_and(|key| keys.contains(&u16::from_be_bytes(*key)));
    let found = KINDS.iter().find(|(_, selector)| match selector {
        Frame(other) => *other == kind,
        Requests(keys) => kind == REQUEST && has_key(keys),
        Responses(keys) => kind == RESPONSE && has_key(keys),
    });
    found.map(|(name, _)| *name)
}

/// Whether `frame` is a response or a rejection. These may arrive in any order.
pub fn is_response(frame: &[u8]) -> bool {
    matches!(frame.first(), Some(&(RESPONSE | REJECTION)))
}
