//! The compaction workload: fills one partition with keyed records, enables compaction, and measures
//! the broker until the superseded records are gone.
//!
//! The records are a function of the plan, so [`fill`] and [`clean`] may run in different
//! processes, with a restart of the broker between them.

use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use crate::client::FrameConnection;
use crate::cluster::{self, LATEST, Led};
use crate::codec::Codec;
use crate::read_back::ReadBack;
use crate::usage::Usage;
use crate::{LoadError, batch, wire};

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

/// Parameters of the compaction workload.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The address of any broker.
    pub bootstrap: String,
    /// The topic. It must have one partition and `cleanup.policy=delete`.
    pub topic: String,
    /// The number of records; more than `keys`.
    pub records: u64,
    /// The number of distinct keys, of 16 bytes each.
    pub keys: u64,
    /// Bytes of a record's value; at least 8.
    pub record_bytes: usize,
}

/// The cost of the cleaning.
#[derive(Clone, Copy, Debug)]
pub struct Outcome {
    /// Seconds from enabling compaction until the superseded records were gone.
    pub seconds: f64,
    /// The brokers' CPU seconds; `None` without a process id.
    pub cpu_seconds: Option<f64>,
    /// The brokers' peak `RssAnon` minus its value before the cleaning, in MiB.
    pub extra_anon_mib: Option<f64>,
}

impl Plan {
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
        for offset in 0..self.records {
            latest[self.key_at(offset) as usize] = offset;
        }
        latest.sort_unstable();
        latest
    }

    /// Validates the plan, and returns the partition if its end offset is `end`.
    fn partition(&self, end: u64) -> Result<Led, LoadError> {
        if self.keys == 0 || self.records <= self.keys || self.record_bytes < STAMP_BYTES {
            let what = "there must be more records than keys, and a record needs at least 8 bytes";
            return Err(LoadError::Usage(what.to_owned()));
        }
        let led = cluster::leaders(&self.bootstrap, &self.topic)?;
        let ends = cluster::offsets(&led, &self.topic, LATEST)?;
        if !ends.values().eq([&(end as i64)]) {
            return Err(LoadError::Usage(format!(
                "the topic must have one partition with end offset {end}, but has {ends:?}"
            )));
        }
        Ok(led[0])
    }
}

/// Writes the records to an empty topic, and rolls the last segment: the active one is not cleaned.
///
/// # Errors
/// [`LoadError::Usage`] if the plan or the topic is unsuitable, or a request's failure.
pub fn fill(plan: &Plan) -> Result<(), LoadError> {
    let mut client = FrameConnection::connect(plan.partition(0)?.leader)?;
    let mut send = |batch: Vec<u8>| {
        client.send(&wire::produce_frame(&plan.topic, 0, -1, &batch))?;
        let mut response = Vec::new();
        client.receive(&mut response)?;
        wire::read_produced(&response).map(drop)
    };
    let record_bytes = KEY_BYTES + plan.record_bytes;
    let batch_records = (BATCH_BYTES / record_bytes).max(1);
    for first in (0..plan.records).step_by(batch_records) {
        let mut bytes = Vec::with_capacity(BATCH_BYTES);
        for offset in (first..plan.records).take(batch_records) {
            plan.push_record(&mut bytes, offset);
        }
        let records = bytes.chunks(record_bytes).map(|record| {
            let (key, value) = record.split_at(KEY_BYTES);
            (Some(key), value)
        });
        send(batch::encode_records(records, Codec::None)?)?;
    }
    // Kafka rolls only on an append, so one more record follows once `segment.ms` has passed.
    let short = ["segment.ms=1000".to_owned()];
    cluster::set_configs(&plan.bootstrap, &plan.topic, &short)?;
    thread::sleep(Duration::from_secs(2));
    send(batch::encode_with_key(Some(b"end"), &[b""], Codec::None)?)
}

/// Enables compaction of the topic that [`fill`] wrote, measures the processes `brokers` until it is
/// done, and verifies that exactly the latest record of each key remains.
///
/// # Errors
/// [`LoadError::Usage`] if the topic does not match the plan, [`LoadError::TooLate`],
/// [`LoadError::WrongData`], or a request's failure.
pub fn clean(plan: &Plan, brokers: &[u32]) -> Result<Outcome, LoadError> {
    let mut reader = ReadBack::connect(&plan.topic, plan.partition(plan.records + 1)?)?;
    let survivors = plan.survivors();
    // A cleaner works in offset order, so the last superseded record is the last one it removes.
    let mut offsets = (0..plan.records).rev();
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
    cluster::set_configs(&plan.bootstrap, &plan.topic, &configs)?;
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
    let seconds = began.elapsed().as_secs_f64();
    sample(SETTLE)?;
    let used = before.zip(Usage::of_all(brokers)?);
    verify(plan, &mut reader, &survivors)?;
    Ok(Outcome {
        seconds,
        cpu_seconds: used.map(|(before, after)| after.cpu_seconds - before.cpu_seconds),
        extra_anon_mib: before.map(|before| peak_mib - before.anon_mib),
    })
}

fn has_record(reader: &mut ReadBack<'_>, offsets: Range<i64>) -> Result<bool, LoadError> {
    let mut found = false;
    reader.read(offsets, |_| {
        found = true;
        Ok(())
    })?;
    Ok(found)
}

fn verify(plan: &Plan, reader: &mut ReadBack<'_>, survivors: &[u64]) -> Result<(), LoadError> {
    let missing = |offset| LoadError::WrongData(format!("the record at offset {offset} is lost"));
    let (mut survivors, mut expected) = (survivors.iter().copied(), Vec::new());
    reader.read(0..plan.records as i64, |record| {
        let offset = record.offset as u64;
        expected.clear();
        plan.push_record(&mut expected, offset);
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
