//! The transaction workload: each producer commits one transaction after another, and all records
//! are then read back with `read_committed`.

mod producer;

use std::time::Instant;

use bytes::Bytes;
use highwater_client::load::{Histogram, Offsets, Phase};

use crate::arguments::Span;
use crate::fetcher::ReadBack;
use crate::topic::{Topic, set_configs};
use crate::window::watch;
use crate::{LoadError, Report, Target};
use producer::Producer;

/// The topic that holds the transaction coordinators' state.
const STATE_TOPIC: &str = "__transaction_state";

/// A value starts with its producer's number and its own number in that producer's sequence.
const STAMP_BYTES: usize = 16;

#[derive(clap::Args, Debug)]
pub struct TxnArguments {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    span: Span,
    /// Producers, each with its own transactional id; the partitions are assigned round-robin
    #[arg(long, default_value_t = 1)]
    producers: usize,
    /// Records per transaction
    #[arg(long, default_value_t = 10)]
    records: usize,
    /// Record value size in bytes
    #[arg(long, default_value_t = 100)]
    record_bytes: usize,
    /// Config to set on __transaction_state; it remains set after the run
    #[arg(long = "state-config", value_name = "KEY=VALUE")]
    state_configs: Vec<String>,
}

/// What one producer did.
#[derive(Default)]
struct Tally {
    committed_records: u64,
    /// Requests after the warm-up that were retried.
    retries: u64,
    /// The time from a transaction's Produce request to its EndTxn response.
    latencies: Histogram,
}

/// Runs the workload and verifies that exactly the committed records are readable, in order.
/// Nothing else may write to the topic during the run.
///
/// # Errors
/// [`LoadError::Usage`] for an empty load, [`LoadError::WrongData`], or a producer's failure.
pub fn run(load: &TxnArguments) -> Result<Report, LoadError> {
    if load.producers == 0 || load.records == 0 || load.record_bytes < STAMP_BYTES {
        let what = "producers and records must be at least 1, and record bytes at least 16";
        return Err(LoadError::Usage(what.to_owned()));
    }
    let bootstrap = &load.target.bootstrap;
    producer::check_version(bootstrap)?;
    let (topic, from) = Topic::wait(bootstrap, &load.target.topic)?;
    let mut workers = Vec::new();
    for (number, partition) in (0..load.producers as u64).zip(from.keys().cycle()) {
        let id = format!("highwater-load-{}-{number}", load.target.topic);
        let producer = Producer::init(id, &topic, *partition)?;
        workers.push(move |phase: &Phase| commit_until_stopped(load, phase, number, producer));
    }
    // The topic exists only after the first FindCoordinator request.
    set_configs(bootstrap, STATE_TOPIC, &load.state_configs)?;
    let phase = Phase::after(load.span.warmup());
    let (tallies, watched) = phase.run(workers, |it| watch(&phase, &load.span, it))?;
    let (window, counts) = watched?;
    let count = counts.requests as f64;
    let mut report = Report::new("txn");
    report
        .number("seconds", window.seconds, "s")
        .count("transactions", counts.requests)
        .number("transactions_s", count / window.seconds, "transactions/s")
        .count("retries", tallies.iter().map(|it| it.retries).sum())
        .count("verified_records", verify(load, &from, &tallies)?);
    if let Some(cpu) = window.broker_cpu_seconds {
        report.number("broker_cpu_us", cpu * 1e6 / count, "CPU us/transaction");
    }
    report.latencies("", tallies.iter().map(|it| &it.latencies));
    Ok(report)
}

fn commit_until_stopped(
    load: &TxnArguments,
    phase: &Phase,
    number: u64,
    mut producer: Producer,
) -> Result<Tally, LoadError> {
    let mut tally = Tally::default();
    let mut values = vec![b'x'; load.records * load.record_bytes];
    while !phase.is_stopped() {
        let sequences = tally.committed_records..;
        for (sequence, value) in sequences.zip(values.chunks_mut(load.record_bytes)) {
            value[..8].copy_from_slice(&number.to_be_bytes());
            value[8..STAMP_BYTES].copy_from_slice(&sequence.to_be_bytes());
        }
        let shared = Bytes::copy_from_slice(&values);
        let slices = shared.chunks(load.record_bytes);
        let began = Instant::now();
        let retries = producer.commit(slices.map(|it| shared.slice_ref(it)))?;
        if Instant::now() >= phase.start {
            tally.latencies.record(began.elapsed());
            tally.retries += retries;
        }
        tally.committed_records += load.records as u64;
        phase.count(load.records as u64, values.len() as u64);
    }
    Ok(tally)
}

/// Reads the records after `from` and returns their number.
fn verify(load: &TxnArguments, from: &Offsets, tallies: &[Tally]) -> Result<u64, LoadError> {
    let (topic, ends) = Topic::wait(&load.target.bootstrap, &load.target.topic)?;
    let mut counts = vec![0; tallies.len()];
    for (partition, end) in ends {
        ReadBack::connect(&topic, partition)?.read(from[&partition]..end, |record| {
            let next = stamp(record.value)
                .filter(|_| record.value.len() == load.record_bytes)
                .and_then(|(producer, sequence)| Some((counts.get_mut(producer)?, sequence)))
                .filter(|(count, sequence)| **count == *sequence);
            let (count, _) = next.ok_or_else(|| {
                LoadError::WrongData(format!(
                    "the record at offset {} of partition {} is not its producer's next record",
                    record.offset, partition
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
