//! Input of `produce`: each line of standard input is one record.

use bytes::Bytes;
use clap::ValueEnum;
use highwater_client::units::time::now_ms;
use highwater_protocol_kafka::batch::{WireHeader, WireRecord};
use highwater_record::partition_for_key;

use super::super::jsonl;
use super::ProduceArgs;
use super::encoding::Encoders;

/// The input format.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Input {
    /// One value per line.
    Lines,
    /// One JSON object per line.
    Jsonl,
    /// Like lines, but a CR and a byte order mark are data.
    Binary,
}

/// How lines become records, and which partitions those go to.
pub(super) struct Format {
    input: Input,
    key: Option<Bytes>,
    key_separator: Option<String>,
    headers: Vec<WireHeader>,
    partition: Option<i32>,
    same_partition: bool,
    partition_count: usize,
    encoders: Encoders,
}

impl ProduceArgs {
    /// The format for a topic with `partition_count` partitions.
    pub(super) fn format(&self, partition_count: usize, encoders: Encoders) -> Format {
        let header = |(name, value): &(String, String)| WireHeader {
            key: name.clone().into(),
            value: Some(value.clone().into()),
        };
        Format {
            input: self.input,
            key: self.key.clone().map(Bytes::from),
            key_separator: self.key_separator.clone().filter(|text| !text.is_empty()),
            headers: self.headers.iter().map(header).collect(),
            partition: self.partition,
            same_partition: self.same_partition,
            partition_count,
            encoders,
        }
    }
}

impl Format {
    /// Whether `line` stands for no record.
    pub(super) fn skips(&self, line: &[u8]) -> bool {
        match self.input {
            Input::Jsonl => line.trim_ascii().is_empty(),
            Input::Lines => {
                line.is_empty() && (self.key_separator.is_some() || self.encoders.encodes_values())
            }
            Input::Binary => false,
        }
    }

    /// Parses `line` into a record and its partition. Records without a key go to the next partition in
    /// each round.
    ///
    /// # Errors
    /// A message that describes why the line is invalid.
    pub(super) fn record(&self, line: Bytes, round_no: usize) -> Result<(WireRecord, i32), String> {
        let (line, documents) = match self.input {
            Input::Jsonl => self.encoders.split(line),
            Input::Lines | Input::Binary => (line, Default::default()),
        };
        let (mut record, named) = match self.input {
            Input::Jsonl => jsonl::read(&line, now_ms())
                .map_err(|why| format!("{why}\n{}", jsonl::EXAMPLE_LINE))?,
            Input::Lines | Input::Binary => (self.plain(line)?, None),
        };
        if self.key.is_some() {
            record.key.clone_from(&self.key);
        }
        self.encoders.encode(&mut record, documents)?;
        record.headers.extend_from_slice(&self.headers);
        let chosen = self.partition.or(named.filter(|_| self.same_partition));
        let partition = chosen.unwrap_or_else(|| match &record.key {
            Some(key) => partition_for_key(key, self.partition_count).cast_signed(),
            None => i32::try_from(round_no % self.partition_count).expect("a partition number"),
        });
        Ok((record, partition))
    }

    fn plain(&self, mut line: Bytes) -> Result<WireRecord, String> {
        let Some(separator) = &self.key_separator else {
            return Ok(WireRecord::new(now_ms(), None, Some(line)));
        };
        let at = memchr::memmem::find(&line, separator.as_bytes())
            .ok_or_else(|| format!("missing separator {separator:?} between key and value"))?;
        let value = line.split_off(at + separator.len());
        line.truncate(at);
        Ok(WireRecord::new(now_ms(), Some(line), Some(value)))
    }
}
