//! Decides when the next Produce request goes to one remote broker, and how large it is.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::destination::IN_FLIGHT_MAX;

/// The bounds of a request before compression.
const REQUEST_BYTES: RangeInclusive<usize> = 8 << 10..=4 << 20;
/// The most requests in flight. A request has only one batch for each remote partition, so it takes
/// several to fill the connection if many local partitions have records for the same one.
const REQUESTS_MAX: usize = 32;
/// Requests grow while their responses take less than this, and shrink if they take twice as long. So
/// a slow or unreliable network completes requests, and a shutdown can wait for those in flight.
const LATENCY_TARGET: Duration = Duration::from_millis(1_500);

/// A smaller request is not suspected of exceeding a limit.
const SUSPECT_BYTES_MIN: usize = 64 << 10;
/// The connection may have failed for another reason, so a [`Ceiling`] ends after this time.
const CEILING_LIFETIME: Duration = Duration::from_secs(3_600);

/// Keeps requests below a size at which the other cluster closes the connection, as Azure Event Hubs does
/// at 1 MB. A single batch that is too large is the subject of [`super::request_limit`].
#[derive(Debug, Default)]
pub(super) struct Ceiling {
    /// The largest request on the wire that had a response.
    accepted_wire_len: usize,
    /// The most bytes before compression, and until when.
    limit: Option<(usize, Duration)>,
}

impl Ceiling {
    pub(super) fn on_response(&mut self, wire_len: usize) {
        self.accepted_wire_len = self.accepted_wire_len.max(wire_len);
    }

    /// Records that a connection was closed during a request of `len` bytes before compression.
    pub(super) fn on_closed(&mut self, len: usize, wire_len: usize, now: Duration) {
        if wire_len > SUSPECT_BYTES_MIN.max(self.accepted_wire_len) {
            self.limit = Some((self.len_max(now).min(len / 2), now + CEILING_LIFETIME));
        }
    }

    pub(super) fn len_max(&self, now: Duration) -> usize {
        let limit = self.limit.filter(|(_, until)| now < *until);
        limit.map_or(usize::MAX, |(len, _)| len)
    }
}

/// The requests on one connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pipeline {
    /// The requests that are being encoded or await their responses.
    request_count: usize,
    /// Their bytes before compression.
    len: usize,
    /// Whether the last one has left out a batch, because it had another for that remote partition.
    is_partial: bool,
    /// Requests are encoded one at a time, which keeps their order.
    is_encoding: bool,
    pub(super) request_len_max: usize,
}

impl Default for Pipeline {
    fn default() -> Self {
        Self {
            request_count: 0,
            len: 0,
            is_partial: false,
            is_encoding: false,
            request_len_max: *REQUEST_BYTES.start(),
        }
    }
}

impl Pipeline {
    pub(super) fn is_idle(&self) -> bool {
        self.request_count == 0
    }

    pub(super) fn has_room(&self) -> bool {
        let is_underfilled = self.is_partial && self.len < IN_FLIGHT_MAX * self.request_len_max;
        let count_max = if is_underfilled {
            REQUESTS_MAX
        } else {
            IN_FLIGHT_MAX
        };
        !self.is_encoding && self.request_count < count_max
    }

    pub(super) fn on_encoding(&mut self, len: usize, is_partial: bool) {
        self.len += len;
        self.is_partial = is_partial;
        self.is_encoding = true;
        self.request_count += 1;
    }

    pub(super) fn on_sent(&mut self) {
        self.is_encoding = false;
    }

    /// Records the end of a request that had `len` bytes before compression.
    pub(super) fn on_completed(&mut self, len: usize, latency: Duration) {
        let used_len = len.max(self.len / IN_FLIGHT_MAX);
        self.request_count -= 1;
        self.len -= len;
        let next = if latency < LATENCY_TARGET {
            self.request_len_max.max(2 * used_len)
        } else if latency > 2 * LATENCY_TARGET {
            self.request_len_max / 2
        } else {
            self.request_len_max
        };
        self.request_len_max = next.clamp(*REQUEST_BYTES.start(), *REQUEST_BYTES.end());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_grow_only_if_they_are_full_and_fast() {
        let mut pipeline = Pipeline::default();
        let requests = [(100, 0), (8 << 10, 0), (16 << 10, 0), (32 << 10, 2), (0, 4)];
        let limits = requests.map(|(len, seconds)| {
            pipeline.on_encoding(len, false);
            pipeline.on_completed(len, Duration::from_secs(seconds));
            pipeline.request_len_max >> 10
        });
        assert_eq!(limits, [8, 16, 32, 32, 16]);
    }

    #[test]
    fn only_the_loss_of_the_largest_request_so_far_lowers_the_ceiling_for_a_time() {
        let (mut ceiling, now) = (Ceiling::default(), Duration::ZERO);
        ceiling.on_response(500_000);
        ceiling.on_closed(900_000, 450_000, now);
        assert_eq!(ceiling.len_max(now), usize::MAX);
        ceiling.on_closed(2_200_000, 1_100_000, now);
        let limits = [now, CEILING_LIFETIME].map(|at| ceiling.len_max(at));
        assert_eq!(limits, [1_100_000, usize::MAX]);
    }

    #[test]
    fn partial_requests_are_limited_by_their_bytes() {
        let counts = [(100, false), (100, true), (4 << 10, true)].map(|(len, is_partial)| {
            let mut pipeline = Pipeline::default();
            while pipeline.has_room() {
                pipeline.on_encoding(len, is_partial);
                pipeline.on_sent();
            }
            pipeline.request_count
        });
        assert_eq!(counts, [IN_FLIGHT_MAX, REQUESTS_MAX, 10]);
    }
}
