//! How long a connection may be silent before it counts as lost.

use std::cell::Cell;
use std::time::Duration;

/// What a broker may take beyond the wait that a request allows it. It is the default of Kafka's
/// `request.timeout.ms`.
const MARGIN: Duration = Duration::from_secs(30);

/// The lowest rate that is waited for, in bytes per second: a twelfth of 9,600 bit/s.
const RATE_MIN: u64 = 100;

/// The assumed rate is a measured one divided by this, because connections share the link.
const RATE_DIVISOR: u64 = 4;

/// An estimate of the rate at which requests reach the other cluster.
///
/// Socket buffers accept a request long before a slow link has carried it, and that silence looks like
/// a half-open connection. So each timeout lowers the estimate until the request gets through, and
/// each fast response raises it again.
pub(super) struct Patience {
    /// In bytes per second; at least [`RATE_MIN`].
    rate: Cell<u64>,
}

impl Default for Patience {
    fn default() -> Self {
        Self {
            rate: Cell::new(1 << 20),
        }
    }
}

impl Patience {
    /// The longest silence before the response to a request of `len` bytes, without the broker's wait.
    pub(super) fn silence_max(&self, len: usize) -> Duration {
        MARGIN + Duration::from_millis(len as u64 * 1_000 / self.rate.get())
    }

    /// A request of `len` bytes got its response `elapsed` after its first byte was written.
    pub(super) fn on_response(&self, len: usize, elapsed: Duration) {
        self.rate
            .set(self.rate.get().max(assumed_rate(len, elapsed)));
    }

    /// A request of `len` bytes got no response in time.
    pub(super) fn on_timeout(&self, len: usize) {
        let rate = assumed_rate(len, self.silence_max(len));
        // Any link carries a small request within the margin, so its loss says nothing about the rate.
        if len as u64 > RATE_MIN * MARGIN.as_secs() {
            self.rate.set(rate.max(RATE_MIN));
        }
    }
}

fn assumed_rate(len: usize, elapsed: Duration) -> u64 {
    len as u64 * 1_000 / (elapsed.as_millis() as u64).max(1) / RATE_DIVISOR
}
