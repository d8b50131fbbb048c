//! The timers that end a connection: the keep alive, the expiry of a token, and the last input
//! after a request to stop.

use std::time::Duration;

use highwater_protocol_mqtt::ReasonCode;
use highwater_types::plant;

/// A connection that must stop handles input until none arrives for the pause, up to the timeout: a
/// client that reconnects at once may have sent publishes and a DISCONNECT before.
const LAST_INPUT_PAUSE: Duration = Duration::from_millis(1);
const LAST_INPUT_TIMEOUT: Duration = Duration::from_millis(500);
/// For how long the broker's own delays can extend that timeout. Publishes are retried as long.
const LAST_INPUT_DELAY_MAX: Duration = Duration::from_secs(30);
/// TCP holds input back only while the receive window is full, and no window is smaller than this.
const WINDOW_BYTES_MIN: u32 = 16 << 10;

/// Decides when the peer has been silent for one and a half times the keep alive. Time during which
/// the broker does not read for its own reasons does not count. Source: MQTT 5, 3.1.2.10.
#[derive(Debug)]
pub(crate) struct Liveness {
    /// Half of the keep alive; zero disables it.
    half: Duration,
    /// Since when the broker has been waiting for the peer.
    last_input: Duration,
    /// Whether the broker waits for input, and not for something of its own.
    is_reading: bool,
    /// For how long the quota has paused the input since the last PINGRESP.
    paused: Duration,
    /// When a client sends its next PINGREQ.
    ping_at: Option<Duration>,
    /// When the token with which the client has logged in expires.
    pub(crate) token_expires_at: Option<Duration>,
    stop: Option<Box<Stop>>,
}

#[derive(Debug)]
struct Stop {
    reason: ReasonCode,
    began: Duration,
    deadline: Duration,
    check_at: Duration,
    has_input: bool,
    was_delayed: bool,
    /// The bytes that were handled since `began`.
    input_len: u32,
}

impl Stop {
    /// Whether more of the client's earlier input may arrive after a silence.
    fn may_be_held_back(&self) -> bool {
        self.was_delayed && self.input_len >= WINDOW_BYTES_MIN
    }
}

impl Liveness {
    pub(super) fn new(keep_alive_s: u16, now: Duration) -> Self {
        Self {
            half: Duration::from_millis(u64::from(keep_alive_s) * 500),
            last_input: now,
            is_reading: false,
            paused: Duration::ZERO,
            ping_at: None,
            token_expires_at: None,
            stop: None,
        }
    }

    /// Like [`Liveness::new`], for the side that sends PINGREQ.
    pub(super) fn of_client(keep_alive_s: u16, now: Duration) -> Self {
        let this = Self::new(keep_alive_s, now);
        Self {
            ping_at: (keep_alive_s > 0).then(|| now + this.half),
            ..this
        }
    }

    /// Bytes have arrived at `now`.
    #[inline]
    pub(crate) fn input_arrived(&mut self, now: Duration) {
        (self.last_input, self.is_reading) = (now, false);
    }

    /// All whole packets are handled.
    #[inline]
    pub(crate) fn awaits_input(&mut self, now: impl FnOnce() -> Duration) {
        if !std::mem::replace(&mut self.is_reading, true) {
            self.last_input = now();
            if let Some(stop) = &mut self.stop {
                stop.has_input = true;
                stop.check_at = stop.check_at.min(self.last_input + LAST_INPUT_PAUSE);
            }
        }
    }

    /// Ends the connection once the input that has arrived is handled.
    pub(crate) fn stop(&mut self, reason: ReasonCode, now: Duration) {
        self.stop = Some(Box::new(Stop {
            reason,
            began: now,
            deadline: now + LAST_INPUT_TIMEOUT,
            check_at: now + LAST_INPUT_PAUSE,
            has_input: false,
            was_delayed: false,
            input_len: 0,
        }));
    }

    /// A stopping connection has handled `len` bytes since it was asked to stop.
    pub(crate) fn set_last_input_len(&mut self, len: u32) {
        if let Some(stop) = &mut self.stop {
            stop.input_len = len;
        }
    }

    /// The broker has delayed input until `now`, so the timeout of a stopping connection begins again.
    /// If the input may have filled the receive window, a pause no longer ends the connection either.
    pub(crate) fn input_delayed(&mut self, now: Duration) {
        if let Some(stop) = &mut self.stop {
            stop.deadline = now.min(stop.began + LAST_INPUT_DELAY_MAX) + LAST_INPUT_TIMEOUT;
            stop.check_at = stop.deadline;
            stop.was_delayed = true;
        }
    }

    pub(crate) fn stop_reason(&self) -> Option<ReasonCode> {
        self.stop.as_ref().map(|it| it.reason)
    }

    #[inline]
    pub(crate) fn is_stopping(&self) -> bool {
        self.stop.is_some()
    }

    /// Returns whether a PINGRESP is due.
    pub(super) fn throttled(&mut self, now: Duration, pause: Duration) -> bool {
        (self.last_input, self.paused) = (now, self.paused + pause);
        let is_due = !self.half.is_zero() && self.paused >= self.half;
        if is_due {
            self.pinged();
        }
        is_due
    }

    pub(super) fn pinged(&mut self) {
        self.paused = Duration::ZERO;
    }

    /// Returns whether a PINGREQ is due.
    pub(super) fn take_ping(&mut self, now: Duration) -> bool {
        let due = self.ping_at.as_mut().filter(|at| **at <= now);
        due.map(|at| *at = now + self.half).is_some()
    }

    #[inline]
    pub(super) fn next_timeout(&self) -> Option<Duration> {
        [
            self.expires_at(),
            self.ping_at,
            self.token_expires_at,
            self.stop.as_ref().map(|it| it.check_at),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns the reason if the connection must end.
    pub(super) fn handle_timeout(&mut self, now: Duration, is_writing: bool) -> Option<ReasonCode> {
        if let Some(stop) = self.stop.as_mut().filter(|it| it.check_at <= now) {
            let is_silent = self.is_reading && !stop.has_input;
            if now >= stop.deadline || is_silent && !stop.may_be_held_back() {
                return Some(stop.reason);
            }
            stop.has_input = false;
            stop.check_at = if stop.may_be_held_back() {
                stop.deadline
            } else {
                now + LAST_INPUT_PAUSE
            };
        }
        if self.token_expires_at.is_some_and(|at| at <= now) {
            return Some(ReasonCode::MAXIMUM_CONNECT_TIME);
        }
        if !self.is_reading && !is_writing {
            self.last_input = now;
        }
        (self.expires_at()? <= now).then_some(ReasonCode::KEEP_ALIVE_TIMEOUT)
    }

    #[inline]
    fn expires_at(&self) -> Option<Duration> {
        let limit = 3 * self.half;
        plant!("keep-alive-early" => let limit = 2 * self.half);
        (!limit.is_zero()).then(|| self.last_input + limit)
    }
}
