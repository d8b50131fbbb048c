//! When the records of a load with a fixed rate are due.
//!
//! Latency counts from when a record was due, not from when it was sent. Otherwise a stalled broker
//! would delay the sending, and be missing from the percentiles (coordinated omission).

use std::time::Duration;

/// The size of a due time in a value.
pub const DUE_BYTES: usize = 8;

/// One connection's part of a load: of all records, number `index` and every `count`th after it.
#[derive(Clone, Copy)]
pub struct Schedule {
    /// The connection's first record.
    pub index: u64,
    /// The distance between its records.
    pub count: u64,
    /// The records per second of the whole load. If it is infinite, all are due at the start.
    pub rate: f64,
}

impl Schedule {
    /// How many of the first `total` records are this connection's.
    #[must_use]
    pub fn share_of(self, total: u64) -> u64 {
        total.saturating_sub(self.index).div_ceil(self.count)
    }

    /// When this connection's `record` is due, from the start.
    #[inline]
    #[must_use]
    pub fn due(self, record: u64) -> Duration {
        Duration::from_secs_f64((record * self.count + self.index) as f64 / self.rate)
    }

    /// How many of this connection's records are due at `now`.
    #[must_use]
    pub fn due_count(self, now: Duration) -> u64 {
        self.share_of((now.as_secs_f64() * self.rate + 1.0) as u64)
    }
}

/// Writes `due` to the first [`DUE_BYTES`] of `value`.
#[inline]
pub fn write_due(value: &mut [u8], due: Duration) {
    value[..DUE_BYTES].copy_from_slice(&(due.as_nanos() as u64).to_be_bytes());
}

/// Reads what [`write_due`] has written; `None` if `value` is too short.
#[inline]
#[must_use]
pub fn read_due(value: &[u8]) -> Option<Duration> {
    let nanos = u64::from_be_bytes(*value.first_chunk()?);
    Some(Duration::from_nanos(nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up_and_a_record_is_counted_from_when_it_is_due() {
        let shares = [0, 1, 2].map(|index| Schedule {
            index,
            count: 3,
            rate: 7.0,
        });
        for total in 0..20 {
            assert_eq!(
                shares.iter().map(|it| it.share_of(total)).sum::<u64>(),
                total
            );
        }
        for (share, record) in shares.into_iter().zip([1, 5, 9]) {
            let due = share.due(record);
            assert_eq!(share.due_count(due + Duration::from_nanos(1)), record + 1);
            assert_eq!(share.due_count(due - Duration::from_nanos(1)), record);
        }
    }
}
