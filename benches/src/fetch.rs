//! The consumer workloads: one Fetch request in flight per connection, as in Kafka's consumer.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use highwater_client::kafka::{FetchLimits, OffsetSpec};
use highwater_client::load::{
    Amount, Consumer, Fetcher, Histogram, Offsets, Phase, Records, Tally, batch,
};

use crate::arguments::{Span, TlsArguments};
use crate::fetcher::{LIMITS, Request, check_crc};
use crate::produce::{ProduceArguments, Producers};
use crate::topic::{Topic, admin};
use crate::transport::{self, Connection, Tls};
use crate::window::{Worker, measure, watch};
use crate::{LoadError, Report, Target, wire};

#[derive(clap::Args, Debug)]
pub struct FetchArguments {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    span: Span,
    #[command(flatten)]
    limits: LimitArguments,
    #[command(flatten)]
    tls: TlsArguments,
    /// Consumers, each with its own connection
    #[arg(long, default_value_t = 1)]
    consumers: usize,
    /// Divide the partitions among the consumers instead of assigning all to each
    #[arg(long)]
    divide: bool,
    /// Restart from the beginning at the end of the topic, until the time is up
    #[arg(long)]
    again: bool,
    /// Start the consumers at evenly spaced offsets
    #[arg(long, requires = "again")]
    stagger: bool,
    /// Read only this fraction of each partition, from its start
    #[arg(long, default_value_t = 1.0)]
    fraction: f64,
    /// Verify the CRC of every batch (uses load generator CPU)
    #[arg(long)]
    check: bool,
    /// Load generator threads shared by the consumers
    #[arg(long, default_value_t = 1)]
    threads: usize,
}

#[derive(clap::Args, Debug)]
pub struct TailArguments {
    #[command(flatten)]
    produce: ProduceArguments,
    #[command(flatten)]
    limits: LimitArguments,
    /// Consumers, each with its own connection
    #[arg(long, default_value_t = 1)]
    consumers: usize,
}

/// Kafka's consumer settings of the same names.
#[derive(clap::Args, Debug)]
pub struct LimitArguments {
    /// Maximum bytes per Fetch response
    #[arg(long, default_value_t = LIMITS.max_bytes)]
    max_bytes: i32,
    /// Maximum bytes per partition in a Fetch response
    #[arg(long, default_value_t = LIMITS.partition_max_bytes)]
    partition_max_bytes: i32,
    /// Minimum bytes the broker waits for before responding
    #[arg(long, default_value_t = LIMITS.min_bytes)]
    min_bytes: i32,
}

/// Reads the topic from its log start.
pub fn run(load: &FetchArguments) -> Result<Report, LoadError> {
    let (topic, mut until) = Topic::wait(&load.target.bootstrap, &load.target.topic)?;
    let from = topic.offsets(&mut admin(&load.target.bootstrap)?, OffsetSpec::Start)?;
    for (end, start) in until.values_mut().zip(from.values()) {
        *end = start + ((*end - start) as f64 * load.fraction.clamp(0.0, 1.0)) as i64;
    }
    let consumers = Consumers {
        topic: &topic,
        from: &from,
        until: Some(until),
        again: load.again,
        stagger: load.stagger,
        count: load.consumers,
        divide: load.divide,
        limits: &load.limits,
        check: load.check,
        tls: load.tls.listener()?,
    };
    measure("fetch", &load.span, consumers.workers(load.threads)?)
}

/// Reads the end of the log while producers write to it. The window counts what is consumed, and
/// the broker's CPU time in it covers both sides. Fetch latencies include the long poll.
pub fn tail(load: &TailArguments) -> Result<Report, LoadError> {
    let producers = Producers::prepare(&load.produce)?;
    let consumers = Consumers {
        topic: &producers.topic,
        from: &producers.ends,
        until: None,
        again: false,
        stagger: false,
        count: load.consumers,
        divide: false,
        limits: &load.limits,
        check: false,
        tls: producers.tls.clone(),
    };
    let readers = consumers.workers(load.produce.threads)?;
    let reading = Phase::after(load.produce.span.warmup());
    let writing = Phase::after(Duration::ZERO);
    let (fetches, written) = reading.run(readers, |is_finished| {
        writing.run(producers.workers(), |_| {
            let watched = watch(&reading, &load.produce.span, is_finished);
            writing.stop();
            watched
        })
    })?;
    let (produces, watched) = written?;
    let (window, counts) = watched?;
    let mut report = Report::new("tail");
    window.report(counts, &mut report);
    report
        .count("produced_bytes", writing.counts().bytes)
        .latencies("", &fetches)
        .latencies("produce_", &produces);
    Ok(report)
}

/// What all connections share. [`FetchArguments`] describes the options.
struct Consumers<'a> {
    topic: &'a Topic,
    from: &'a Offsets,
    /// Where consumers stop or restart. `None` follows the tail.
    until: Option<Offsets>,
    again: bool,
    stagger: bool,
    count: usize,
    divide: bool,
    limits: &'a LimitArguments,
    check: bool,
    tls: Option<Tls>,
}

impl Consumers<'_> {
    /// Divides the consumers among `threads`. Each has a connection to each of its leaders.
    fn workers(&self, threads: usize) -> Result<Vec<Worker<'_>>, LoadError> {
        if self.count == 0 || threads == 0 {
            let what = "consumers and threads must be at least 1";
            return Err(LoadError::Usage(what.to_owned()));
        }
        let worker = |thread| -> Worker<'_> {
            Box::new(move |phase| {
                let own = (thread..self.count).step_by(threads);
                let own = own.flat_map(|number| self.assignments(number));
                let own = own.map(|(leader, consumer)| self.consume(leader, consumer, phase));
                Ok(Tally::sum(&transport::run_all(own)?).latency)
            })
        };
        Ok((0..threads.min(self.count)).map(worker).collect())
    }

    /// Returns the partitions of consumer `number`, grouped by leader.
    fn assignments(&self, number: usize) -> impl Iterator<Item = (SocketAddr, Consumer<'_>)> {
        self.topic.leaders.iter().filter_map(move |(leader, led)| {
            let is_own = |index: &&i32| !self.divide || **index as usize % self.count == number;
            let own = led.iter().filter(is_own);
            let mut consumer = Consumer {
                positions: own
                    .map(|it| (*it, self.first_offset(number, *it)))
                    .collect(),
                ends: self.until.as_ref(),
                restarts: self.again.then_some(self.from),
            };
            consumer.has_more().then_some((*leader, consumer))
        })
    }

    /// Where consumer `number` starts to read `partition`.
    fn first_offset(&self, number: usize, partition: i32) -> i64 {
        let start = self.from[&partition];
        match &self.until {
            Some(until) if self.stagger => {
                start + (until[&partition] - start) * number as i64 / self.count as i64
            }
            _ => start,
        }
    }

    async fn consume(
        &self,
        leader: SocketAddr,
        consumer: Consumer<'_>,
        phase: &Phase,
    ) -> Result<Tally, LoadError> {
        let limits = FetchLimits {
            min_bytes: self.limits.min_bytes,
            max_bytes: self.limits.max_bytes,
            partition_max_bytes: self.limits.partition_max_bytes,
            ..LIMITS
        };
        let mut fetcher = TimedFetcher {
            connection: Connection::open(leader, self.tls.as_ref()).await?,
            request: Request::new(&self.topic.metadata, limits),
            phase,
            latency: Histogram::default(),
        };
        let measure = |records: Records<'_>| self.measure(records.wire);
        let tally = consumer
            .run(&mut fetcher, phase, |_| false, measure)
            .await?;
        let latency = fetcher.latency;
        Ok(Tally { latency, ..tally })
    }

    /// Counts all that the broker has sent: also records after the end, and truncated batches' bytes.
    fn measure(&self, wire: &[u8]) -> Result<Amount, LoadError> {
        if self.check {
            batch::batches(wire).try_for_each(check_crc)?;
        }
        Ok(Amount {
            record_count: batch::batches(wire).map(|batch| batch.count()).sum(),
            bytes: wire.len() as u64,
        })
    }
}

/// Fetches on the thread's event loop, and records the latency of each request.
struct TimedFetcher<'a> {
    connection: Connection,
    request: Request,
    phase: &'a Phase,
    latency: Histogram,
}

impl Fetcher for TimedFetcher<'_> {
    type Error = LoadError;

    async fn fetch(
        &mut self,
        positions: &Offsets,
        see: impl FnMut(i32, &[u8]) -> Result<(), LoadError>,
    ) -> Result<(), LoadError> {
        let request = self.request.frame(positions);
        let sent = Instant::now();
        self.connection.send(request).await?;
        let response = self.connection.receive().await?;
        self.phase.record_latency(sent, &mut self.latency);
        wire::read_fetched(response, see)
    }
}
