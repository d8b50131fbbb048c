//! Adapts the size of a Fetch response to the speed of the network.

use std::time::Duration;

/// It takes 14 seconds at 9,600 bit/s.
const BYTES_MIN: usize = 16 << 10;
/// It fills 2 Gbit/s at a round trip of 30 ms.
const BYTES_MAX: usize = 8 << 20;
/// A response that takes longer delays the other partitions, and is lost whole if the network fails.
const DURATION_MAX: Duration = Duration::from_secs(8);

/// The `max_bytes` of the next Fetch request.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchSize(usize);

impl Default for FetchSize {
    fn default() -> Self {
        Self(BYTES_MIN)
    }
}

impl FetchSize {
    pub(super) fn bytes(self) -> usize {
        self.0
    }

    /// Records a response with `len` bytes of records.
    pub(super) fn on_response(&mut self, len: usize, elapsed: Duration) {
        if elapsed > DURATION_MAX {
            self.0 /= 2;
        } else if elapsed < DURATION_MAX / 4 {
            self.0 = self.0.max(len.saturating_mul(4));
        }
        self.0 = self.0.clamp(BYTES_MIN, BYTES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_grow_only_as_far_as_the_network_transfers_them_in_time() {
        for (bytes_per_s, expected) in [
            (1_200, BYTES_MIN),
            (100_000, 256 << 10),
            (1 << 27, BYTES_MAX),
        ] {
            let mut size = FetchSize::default();
            for _ in 0..6 {
                let ms = size.bytes() as u64 * 1_000 / bytes_per_s;
                size.on_response(size.bytes(), Duration::from_millis(30 + ms));
            }
            assert_eq!(size.bytes(), expected);
        }
    }
}
