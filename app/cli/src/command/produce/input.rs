//! Input of `produce`: each line of standard input is one record.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use clap::ValueEnum;
use highwater_protocol_kafka::batch::{WireHeader, WireRecord};

use super::super::jsonl;
use super::ProduceArgs;

/// The input format.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Input {
    /// One value per line.
    Lines,
    /// One JSON object per line.
    Jsonl,
}

impl ProduceArgs {
    /// Parses `line` into a record and, if the line has one, a partition.
    ///
    /// # Errors
    /// A message that describes why the line is invalid.
    pub(super) fn record(&self, line: &[u8]) -> Result<(WireRecord, Option<i32>), String> {
        let (mut record, partition) = match self.input {
            Input::Jsonl => jsonl::read(line, now_ms())
                .map_err(|why| format!("{why}\n{}", jsonl::EXAMPLE_LINE))?,
            Input::Lines => (self.plain(line)?, None),
        };
        if let Some(key) = &self.key {
            record.key = Some(Bytes::from(key.clone()));
        }
        for (name, value) in &self.headers {
            let (key, value) = (Bytes::from(name.clone()), Some(Bytes::from(value.clone())));
            record.headers.push(WireHeader { key, value });
        }
        Ok((record, partition))
    }

    fn plain(&self, line: &[u8]) -> Result<WireRecord, String> {
        let Some(separator) = self.key_separator.as_ref().filter(|text| !text.is_empty()) else {
            return Ok(WireRecord::new(
                now_ms(),
                None,
                Some(Bytes::copy_from_slice(line)),
            ));
        };
        let at = line
            .windows(separator.len())
            .position(|part| part == separator.as_bytes());
        let at =
            at.ok_or_else(|| format!("missing separator {separator:?} between key and value"))?;
        let (key, value) = (&line[..at], &line[at + separator.len()..]);
        let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        Ok(WireRecord::new(now_ms(), Some(key), Some(value)))
    }
}

fn now_ms() -> i64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
