//! The compaction workload: fills one partition with keyed records, enables compaction, and measures
//! the broker until the superseded records are gone.
//!
//! The records are a function of the arguments, so [`fill`] and [`clean`] may run in different
//! processes, with a restart of the broker between them.

use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use highwater_client::kafka::{Acks, ProducePipeline};
use highwater_client::load::batch;
use highwater_client::login::Login;

use crate::fetcher::ReadBack;
use crate::topic::{Topic, set_configs};
use crate::{LoadError, Report, Target, Usage};

const KEY_BYTES: usize = 16;
/// A value starts with its record's offset.
const STAMP_BYTES: usize = 8;
const BATCH_BYTES: usize = 64 << 10;

/// The interval at which the broker's memory is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
/// The interval at which the partition is checked for the end of the cleaning.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// How long the measurement continues after the cleaning, to include the removal of old segments.
const SETTLE: Duration = Duration::from_secs(1);
const CLEAN_LIMIT: Duration = Duration::from_secs(500);

#[derive(clap::Args, Debug)]
pub struct CompactionArguments {
    /// The step to run; both need the same sizes
    step: Step,
    #[command(flatten)]
    target: Target,
    /// Total size of the record values
    #[arg(long, default_value_t = 1_000_000_000)]
    bytes: u64,
    /// Number of distinct keys
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Record value size in bytes
    #[arg(long, default_value_t = 100)]
    record_bytes: usize,
    /// Process id of a local broker; repeat for each broker
    #[arg(long = "broker-pid", value_name = "PID")]
    broker_pids: Vec<u32>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Step {
    /// Write keyed records to an empty topic with one partition and cleanup.policy=delete
    Fill,
    /// Set cleanup.policy=compact, measure the cleaning and verify its result
    Clean,
}

pub fn run(load: &CompactionArguments) -> Result<Report, LoadError> {
    let mut report = Report::new("compaction");
    report
        .count("records", load.records())
        .count("keys", load.keys);
    match load.step {
        Step::Fill => fill(load)?,
        Step::Clean => clean(load, &mut report)?,
    }
    Ok(report)
}

impl CompactionArguments {
    fn records(&self) -> u64 {
        self.bytes / self.record_bytes.max(1) as u64
    }

    /// Every key is written once, and the later records update keys at random (SplitMix64).
    fn key_at(&self, offset: u64) -> u64 {
        if offset < self.keys {
            return offset;
        }
        let mut mixed = offset.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % self.keys
    }

    /// Appends the key and the value of the record at `offset` to `out`.
    fn push_record(&self, out: &mut Vec<u8>, offset: u64) {
        out.extend(b"account-");
        out.extend(self.key_at(offset).to_be_bytes());
        out.extend(offset.to_be_bytes());
        out.resize(out.len() + self.record_bytes - STAMP_BYTES, b'x');
    }

    /// Returns the offsets of the latest record of each key, in ascending order.
    fn survivors(&self) -> Vec<u64> {
        let mut latest = vec![0; self.keys as usize];
        for offset in 0..self.records() {
            latest[self.key_at(offset) as usize] = offset;
        }
        latest.sort_unstable();
        latest
    }

    /// Validates the arguments, and returns the topic if its end offset is `end`.
    fn topic(&self, end: u64) -> Result<Topic, LoadError> {
        if self.keys == 0 || self.records() <= self.keys || self.record_bytes < STAMP_BYTES {
            let what = "there must be more records than keys, and a record needs at least 8 bytes";
            return Err(LoadError::Usage(what.to_owned()));
        }
        let (topic, ends) = Topic::wait(&self.target.bootstrap, &self.target.topic)?;
        if !ends.values().eq([&(end as i64)]) {
            return Err(LoadError::Usage(format!(
                "the topic must have one partition with end offset {end}, but has {ends:?}"
            )));
        }
        Ok(topic)
    }
}

/// Writes the records to an empty topic, and rolls the last segment: the active one is not cleaned.
///
/// # Errors
/// [`LoadError::Usage`] if the arguments or the topic are unsuitable, or a request's failure.
fn fill(load: &CompactionArguments) -> Result<(), LoadError> {
    let leader = load.topic(0)?.leader(0).to_string();
    let mut pipeline =
        ProducePipeline::open(&leader, &Login::default(), &load.target.topic, Acks::All)?;
    let mut send = |batch: BytesMut| {
        pipeline.send(0, batch.freeze())?;
        Ok(pipeline.receive()?)
    };
    let record_bytes = KEY_BYTES + load.record_bytes;
    let batch_records = (BATCH_BYTES / record_bytes).max(1);
    for first in (0..load.records()).step_by(batch_records) {
        let mut bytes = Vec::with_capacity(BATCH_BYTES);
        for offset in (first..load.records()).take(batch_records) {
            load.push_record(&mut bytes, offset);
        }
        let bytes = Bytes::from(bytes);
        let records = bytes.chunks(record_bytes).map(|record| {
            let (key, value) = record.split_at(KEY_BYTES);
            (Some(bytes.slice_ref(key)), bytes.slice_ref(value))
        });
        send(batch::encode(records))?;
    }
    // Kafka rolls only on an append, so one more record follows once `segment.ms` has passed.
    let short = ["segment.ms=1000".to_owned()];
    set_configs(&load.target.bootstrap, &load.target.topic, &short)?;
    thread::sleep(Duration::from_secs(2));
    send(batch::encode([(Some("end".into()), Bytes::new())]))
}

/// Enables compaction of the topic that [`fill`] wrote, measures the brokers until it is
/// done, and verifies that exactly the latest record of each key remains.
///
/// # Errors
/// [`LoadError::Usage`] if the topic does not match the arguments, [`LoadError::TooLate`],
/// [`LoadError::WrongData`], or a request's failure.
fn clean(load: &CompactionArguments, report: &mut Report) -> Result<(), LoadError> {
    let brokers = &load.broker_pids;
    let topic = load.topic(load.records() + 1)?;
    let mut reader = ReadBack::connect(&topic, 0)?;
    let survivors = load.survivors();
    // A cleaner works in offset order, so the last superseded record is the last one it removes.
    let mut offsets = (0..load.records()).rev();
    let last = offsets.find(|offset| survivors.binary_search(offset).is_err());
    let last = last.expect("there are more records than keys") as i64;
    if !has_record(&mut reader, last..last + 1)? {
        let what = "the topic has already been compacted";
        return Err(LoadError::Usage(what.to_owned()));
    }
    let before = Usage::of_all(brokers)?;
    let mut peak_mib = before.map_or(0.0, |usage| usage.anon_mib);
    let mut sample = |duration: Duration| {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            thread::sleep(SAMPLE_INTERVAL);
            peak_mib = peak_mib.max(Usage::of_all(brokers)?.unwrap_or_default().anon_mib);
        }
        Ok::<_, LoadError>(())
    };
    let began = Instant::now();
    let configs = ["cleanup.policy=compact", "min.cleanable.dirty.ratio=0"].map(str::to_owned);
    set_configs(&load.target.bootstrap, &load.target.topic, &configs)?;
    loop {
        sample(PROBE_INTERVAL)?;
        if !has_record(&mut reader, last..last + 1)? {
            break;
        }
        if began.elapsed() > CLEAN_LIMIT {
            return Err(LoadError::TooLate {
                during: "compaction",
                seconds: CLEAN_LIMIT.as_secs(),
            });
        }
    }
    report.number("seconds", began.elapsed().as_secs_f64(), "s");
    sample(SETTLE)?;
    if let Some((before, after)) = before.zip(Usage::of_all(brokers)?) {
        report
            .number("broker_cpu_s", after.cpu_seconds - before.cpu_seconds, "s")
            .number("extra_anon_mib", peak_mib - before.anon_mib, "MiB");
    }
    verify(load, &mut reader, &survivors)
}

fn has_record(reader: &mut ReadBack<'_>, offsets: Range<i64>) -> Result<bool, LoadError> {
    let mut found = false;
    reader.read(offsets, |_| {
        found = true;
        Ok(())
    })?;
    Ok(found)
}

fn verify(
    load: &CompactionArguments,
    reader: &mut ReadBack<'_>,
    survivors: &[u64],
) -> Result<(), LoadError> {
    let missing = |offset| LoadError::WrongData(format!("the record at offset {offset} is lost"));
    let (mut survivors, mut expected) = (survivors.iter().copied(), Vec::new());
    reader.read(0..load.records() as i64, |record| {
        let offset = record.offset as u64;
        expected.clear();
        load.push_record(&mut expected, offset);
        let problem = match survivors.next() {
            Some(next) if next < offset => return Err(missing(next)),
            next if next != Some(offset) => "is superseded, but was not removed",
            _ if (record.key, record.value) != expected.split_at(KEY_BYTES) => "has changed",
            _ => return Ok(()),
        };
        let what = format!("the record at offset {offset} {problem}");
        Err(LoadError::WrongData(what))
    })?;
    survivors.next().map_or(Ok(()), |next| Err(missing(next)))
}
