//! The bridge as its remote broker saw it.

use std::collections::BTreeMap;
use std::time::Duration;

/// The traffic in both directions. Messages are identified by their index.
#[derive(Debug, Default)]
pub struct BridgeHistory {
    /// When the bridge first connected. Its local subscription had started by then.
    pub started: Option<Duration>,
    /// The messages that the remote broker accepted, in order.
    pub forwarded: Vec<Forwarded>,
    /// The messages of the remote broker in publish order, each as its attempts. A broker stores a
    /// QoS 1 resend as a new message, so each attempt has a payload of its own.
    pub inbound: Vec<Vec<usize>>,
    /// The attempts that were repeated after a limit may have rejected them.
    pub possibly_rejected: Vec<usize>,
    /// The remote broker's retained message for each local topic name. It loses them all before each
    /// connection.
    pub retained: BTreeMap<&'static str, usize>,
    /// The names for which it has sent a retained message on that connection.
    pub retained_inbound: Vec<&'static str>,
    /// The attempts that got a PUBACK, and when.
    pub acked: Vec<(usize, Duration)>,
}

/// A PUBLISH with QoS 1 from the bridge.
#[derive(Clone, Copy, Debug)]
pub struct Forwarded {
    /// The message.
    pub message: usize,
    /// When the packet was read.
    pub at: Duration,
}
