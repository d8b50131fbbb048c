//! Apache Kafka's log directories, as `highwater import` and `highwater log dump` read them, and
//! the files of mosquitto.

use std::error::Error;
use std::path::Path;
use std::{fs, io};

use highwater_kafka_log::convert::Converter;
use highwater_kafka_log::json::JsonLines;
use highwater_kafka_log::metadata::ClusterMetadata;
use highwater_kafka_log::offsets::GroupOffsets;
use highwater_kafka_log::prepared::PreparedCommits;
use highwater_kafka_log::{DataDir, Start, UNVERIFIED_BYTES_MAX};
use highwater_mosquitto::fuzz as mosquitto;
use highwater_types::Offset;

use crate::log::{DIR, crc_seed};
use crate::{Decoder, checksums, files, records};

/// The decoders of this target.
pub const DECODERS: &[Decoder] = &[
    Decoder::new("import-directory", directory).with_mib(3 * (UNVERIFIED_BYTES_MAX >> 20)),
    Decoder::new("import-metadata", |input| {
        let mut metadata = ClusterMetadata::default();
        records(input)
            .iter()
            .all(|(_, value)| metadata.apply(value.unwrap_or_default()).is_ok())
    }),
    Decoder::new("import-offsets", |input| {
        let mut offsets = GroupOffsets::default();
        records(input)
            .iter()
            .all(|(key, value)| offsets.apply(Offset(0), key, *value, None).is_ok())
    }),
    Decoder::new("import-transactions", |input| {
        let mut commits = PreparedCommits::default();
        records(input)
            .iter()
            .all(|(key, value)| commits.apply(key, *value).is_ok())
    }),
    Decoder::new("mosquitto-configuration", mosquitto::configuration).with_mib(64),
    Decoder::new("mosquitto-database", mosquitto::database).with_mib(4),
];

/// The files of one partition, and the checkpoints of its data directory.
fn directory(input: &[u8]) -> bool {
    let root = tempfile::tempdir().expect("a temporary directory");
    write(root.path(), input).expect("the directory is writable");
    read(root.path()).is_ok_and(|end| end > Offset(0))
}

fn write(root: &Path, input: &[u8]) -> io::Result<()> {
    fs::create_dir(root.join(DIR))?;
    fs::write(root.join("meta.properties"), "")?;
    for (name, mut content) in files(input) {
        // Some inputs keep their checksums, to reach the search for the next valid batch.
        if name.contains(".log") && input.len() % 8 != 0 {
            checksums::kafka_segment(&mut content);
        }
        let is_in_root = name.ends_with("-offset-checkpoint") || name.starts_with('.');
        fs::write(
            root.join(if is_in_root { "" } else { DIR }).join(name),
            content,
        )?;
    }
    Ok(())
}

/// Checks that records are read in offset order, and returns the end of the last batch.
fn read(root: &Path) -> Result<Offset, Box<dyn Error>> {
    let log = DataDir::open(root)?
        .partition("t", 0)
        .ok_or("no partition")?
        .open()?;
    let epochs = log.checkpointed_epochs()?.unwrap_or_default();
    let mut converter = Some(Converter::new(crc_seed(), log.log_start, epochs));
    let (mut reader, mut end) = (log.read(Start::FirstBatch), Offset(0));
    while let Some(batch) = reader.next_batch()? {
        assert!(batch.base_offset() >= end);
        assert_eq!(batch.records().count(), batch.header.record_count as usize);
        for record in batch.records() {
            assert!((end.max(batch.base_offset())..=batch.last_offset()).contains(&record.offset));
            assert_eq!(record.headers.len(), record.headers.count());
            end = Offset(record.offset.0 + 1);
        }
        end = Offset(batch.last_offset().0 + 1);
        JsonLines::new(None).batch(&mut io::sink(), &batch, true)?;
        converter.take_if(|it| end > log.log_start && it.push(&batch, &mut |_| Ok(())).is_err());
    }
    assert!(reader.finish()?.log_end >= end);
    for start in [Start::Offset(Offset(end.0 / 2)), Start::Timestamp(1 << 40)] {
        log.seek(start).next_batch()?;
    }
    log.end()?;
    Ok(end)
}
