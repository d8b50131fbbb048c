//! The `clock` file: a recent reading of the broker's clock. If the next startup has an earlier time,
//! the clock was set back meanwhile (ADR 52).
//!
//! ```text
//! "HWCL" | version u8 (1) | wall_ms i64 | last_step_ms i64 (only after a step) | crc u32
//! ```

use bytes::{BufMut, Bytes};
use highwater_codec::Input;
use highwater_runtime::DiskError;

use super::DataDir;
use crate::coding::{self, Opened};

const FILE: &str = "clock";
const MAGIC: [u8; 4] = *b"HWCL";
const VERSION: u8 = 1;

/// A reading of the broker's clock. Times are in ms since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockReading {
    /// What the clock showed.
    pub wall_ms: i64,
    /// The time to which its last step had set it, if it had one.
    pub last_step_ms: Option<i64>,
}

impl DataDir {
    /// The stored reading; `None` if the file is missing, unreadable or has another version.
    #[must_use]
    pub fn clock_reading(&self) -> Option<ClockReading> {
        decode(&self.disk.read(FILE).ok()?)
    }

    /// Durably replaces the stored reading.
    ///
    /// # Errors
    /// An I/O error. The file has the old or the new reading; try again later.
    pub async fn store_clock_reading(&self, reading: ClockReading) -> Result<(), DiskError> {
        self.disk.publish(FILE, encode(reading)).await
    }
}

fn encode(reading: ClockReading) -> Bytes {
    let mut out = coding::begin(MAGIC, VERSION);
    out.put_i64(reading.wall_ms);
    reading
        .last_step_ms
        .into_iter()
        .for_each(|ms| out.put_i64(ms));
    coding::finish(out)
}

fn decode(content: &[u8]) -> Option<ClockReading> {
    let Opened::Body(body) = coding::open(MAGIC, VERSION, content) else {
        return None;
    };
    let mut input = Input::new(body);
    Some(ClockReading {
        wall_ms: input.i64().ok()?,
        last_step_ms: input.i64().ok(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_is_decoded_only_from_the_whole_file() {
        for last_step_ms in [None, Some(-2)] {
            let reading = ClockReading {
                wall_ms: 1,
                last_step_ms,
            };
            let content = encode(reading);
            assert_eq!(decode(&content), Some(reading));
            assert!((0..content.len()).all(|len| decode(&content[..len]).is_none()));
        }
    }
}
