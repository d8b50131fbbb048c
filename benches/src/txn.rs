//! The transaction workload: each producer commits one transaction after another, and all records
//! are then read back with `read_committed`.

mod producer;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Instant;

use highwater_client::histogram::Histogram;

use crate::LoadError;
use crate::cluster::{self, LATEST, Led};
use crate::read_back::ReadBack;
use crate::window::{Progress, Span, Window, watch};
use producer::Producer;

/// The topic that holds the transaction coordinators' state.
const STATE_TOPIC: &str = "__transaction_state";

/// A value starts with its producer's number and its own number in that producer's sequence.
const STAMP_BYTES: usize = 16;

/// Parameters of the transaction workload.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The address of any broker.
    pub bootstrap: String,
    /// The topic. Nothing else may write to it during the run.
    pub topic: String,
    /// Producers, each with a thread, a transactional id and one partition.
    pub producers: usize,
    /// Records per transaction, sent as one batch.
    pub records: usize,
    /// Bytes of a record's value; at least 16.
    pub record_bytes: usize,
    /// Settings for `__transaction_state`, as `key=value`. They remain set after the run.
    pub state_configs: Vec<String>,
}

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The measurement window; its requests are committed transactions.
    pub window: Window,
    /// The time from a transaction's Produce request to its EndTxn response.
    pub latencies: Histogram,
    /// Requests in the window that were retried after the client's backoff.
    pub retries: u64,
    /// Records that were read back, including those of the warm-up.
    pub verified: u64,
}

/// What one producer did.
#[derive(Default)]
struct Tally {
    committed_records: u64,
    retries: u64,
    latencies: Histogram,
}

/// Runs the workload and verifies that exactly the committed records are readable, in order.
///
/// # Errors
/// [`LoadError::Usage`] for an empty plan, [`LoadError::WrongData`], or a producer's failure.
pub fn run(plan: &Plan, span: &Span) -> Result<Outcome, LoadError> {
    if plan.producers == 0 || plan.records == 0 || plan.record_bytes < STAMP_BYTES {
        let what = "producers and records must be at least 1, and record bytes at least 16";
        return Err(LoadError::Usage(what.to_owned()));
    }
    producer::check_version(&plan.bootstrap)?;
    let led = cluster::leaders(&plan.bootstrap, &plan.topic)?;
    let from = cluster::offsets(&led, &plan.topic, LATEST)?;
    let init = |number: usize| {
        let id = format!("highwater-load-{}-{number}", plan.topic);
        Producer::init(id, &plan.topic, led[number % led.len()])
    };
    let producers: Vec<_> = (0..plan.producers).map(init).collect::<Result<_, _>>()?;
    // The topic exists only after the first FindCoordinator request.
    cluster::set_configs(&plan.bootstrap, STATE_TOPIC, &plan.state_configs)?;
    let progress = &Progress::default();
    let (window, tallies) = thread::scope(|scope| {
        let spawn = |(number, producer)| {
            scope.spawn(move || {
                let result = commit_until_stopped(plan, progress, number, producer);
                progress.stop.store(true, Ordering::Relaxed);
                progress.ended.fetch_add(1, Ordering::Relaxed);
                result
            })
        };
        let threads: Vec<_> = (0..).zip(producers).map(spawn).collect();
        let window = watch(progress, span, threads.len() as u64);
        progress.stop.store(true, Ordering::Relaxed);
        let joined = threads.into_iter().map(thread::ScopedJoinHandle::join);
        let tallies = joined.map(|result| result.expect("a load's thread does not panic"));
        (window, tallies.collect::<Result<Vec<_>, _>>())
    });
    let tallies = tallies?;
    let mut latencies = Histogram::default();
    for tally in &tallies {
        latencies.merge(&tally.latencies);
    }
    Ok(Outcome {
        window: window?,
        latencies,
        retries: tallies.iter().map(|tally| tally.retries).sum(),
        verified: verify(plan, &led, &from, &tallies)?,
    })
}

fn commit_until_stopped(
    plan: &Plan,
    progress: &Progress,
    number: u64,
    mut producer: Producer,
) -> Result<Tally, LoadError> {
    let mut tally = Tally::default();
    let mut values = vec![b'x'; plan.records * plan.record_bytes];
    while !progress.stopped() {
        let sequences = tally.committed_records..;
        for (sequence, value) in sequences.zip(values.chunks_mut(plan.record_bytes)) {
            value[..8].copy_from_slice(&number.to_be_bytes());
            value[8..STAMP_BYTES].copy_from_slice(&sequence.to_be_bytes());
        }
        let slices: Vec<&[u8]> = values.chunks(plan.record_bytes).collect();
        let began = Instant::now();
        let retries = producer.commit(&slices)?;
        if progress.measuring.load(Ordering::Relaxed) {
            tally.latencies.record(began.elapsed());
            tally.retries += retries;
        }
        tally.committed_records += plan.records as u64;
        progress.count(plan.records as u64, values.len() as u64);
    }
    Ok(tally)
}

/// Reads the records after `from` and returns their number.
fn verify(
    plan: &Plan,
    led: &[Led],
    from: &BTreeMap<i32, i64>,
    tallies: &[Tally],
) -> Result<u64, LoadError> {
    let ends = cluster::offsets(led, &plan.topic, LATEST)?;
    let mut counts = vec![0; tallies.len()];
    for led in led {
        let offsets = from[&led.partition]..ends[&led.partition];
        ReadBack::connect(&plan.topic, *led)?.read(offsets, |record| {
            let next = stamp(record.value)
                .filter(|_| record.value.len() == plan.record_bytes)
                .and_then(|(producer, sequence)| Some((counts.get_mut(producer)?, sequence)))
                .filter(|(count, sequence)| **count == *sequence);
            let (count, _) = next.ok_or_else(|| {
                LoadError::WrongData(format!(
                    "the record at offset {} of partition {} is not its producer's next record",
                    record.offset, led.partition
                ))
            })?;
            *count += 1;
            Ok(())
        })?;
    }
    let committed: Vec<u64> = tallies.iter().map(|one| one.committed_records).collect();
    if counts != committed {
        return Err(LoadError::WrongData(format!(
            "the producers committed {committed:?} records, but {counts:?} are readable"
        )));
    }
    Ok(counts.iter().sum())
}

/// Decodes the producer's number and the record's number from a value.
fn stamp(value: &[u8]) -> Option<(usize, u64)> {
    let (producer, rest) = value.split_first_chunk()?;
    let producer = usize::try_from(u64::from_be_bytes(*producer)).ok()?;
    Some((producer, u64::from_be_bytes(*rest.first_chunk()?)))
}
