//! The consumer workloads: one Fetch request in flight per connection, as in Kafka's consumer.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use highwater_client::kafka::{FetchLimits, OffsetSpec};
use highwater_client::load::{Histogram, Phase};

use crate::arguments::{Span, TlsArguments};
use crate::consumer::{Consumer, LIMITS, check_crc};
use crate::produce::{ProduceArguments, Producers};
use crate::topic::{Offsets, Topic, admin};
use crate::transport::{self, Tls};
use crate::window::{Worker, measure, watch};
use crate::{LoadError, Report, Target};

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
                let latencies = RefCell::default();
                let own = (thread..self.count).step_by(threads);
                let own = own.flat_map(|number| self.assignments(number));
                transport::run_all(
                    own.map(|(leader, it)| self.fetch(leader, it, phase, &latencies)),
                )?;
                Ok(latencies.into_inner())
            })
        };
        Ok((0..threads.min(self.count)).map(worker).collect())
    }

    /// Returns the partitions of consumer `number`, grouped by leader.
    fn assignments(&self, number: usize) -> impl Iterator<Item = (SocketAddr, Consumer)> {
        self.topic.leaders.iter().filter_map(move |(leader, led)| {
            let is_own = |index: &&i32| !self.divide || **index as usize % self.count == number;
            let own = led.iter().filter(is_own);
            Some((
                *leader,
                self.consumer(own.map(|it| (*it, self.first_offset(number, *it))))?,
            ))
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

    /// Returns a consumer of those `positions` that are still to be read, if there are any.
    fn consumer(&self, positions: impl Iterator<Item = (i32, i64)>) -> Option<Consumer> {
        let left = positions.filter(|(index, at)| self.again || !self.is_at_end(*index, *at));
        let left: Vec<_> = left.collect();
        let limits = FetchLimits {
            min_bytes: self.limits.min_bytes,
            max_bytes: self.limits.max_bytes,
            partition_max_bytes: self.limits.partition_max_bytes,
            ..LIMITS
        };
        (!left.is_empty()).then(|| Consumer::new(&self.topic.metadata, left, limits))
    }

    fn is_at_end(&self, partition: i32, offset: i64) -> bool {
        matches!(&self.until, Some(until) if offset >= until[&partition])
    }

    async fn fetch(
        &self,
        leader: SocketAddr,
        mut consumer: Consumer,
        phase: &Phase,
        latencies: &RefCell<Histogram>,
    ) -> Result<(), LoadError> {
        let (mut reader, mut writer) = transport::connect(leader, self.tls.as_ref())
            .await
            .map_err(LoadError::io("connect"))?;
        let mut response = Vec::new();
        while !phase.is_stopped() {
            let request = consumer.request();
            let sent = Instant::now();
            let written = writer.write_all(request).await;
            written.map_err(LoadError::io("send a fetch"))?;
            reader.receive(&mut response).await?;
            phase.record_latency(sent, &mut latencies.borrow_mut());
            let mut records = 0;
            let bytes = consumer.advance(&response, |batch| {
                records += batch.count();
                if self.check { check_crc(batch) } else { Ok(()) }
            })?;
            phase.count(records, bytes);
            let is_at_end = |(index, at): &(i32, &mut i64)| self.is_at_end(*index, **at);
            if self.again {
                for (index, at) in consumer.positions().filter(is_at_end) {
                    *at = self.from[&index];
                }
            } else if consumer.positions().any(|it| is_at_end(&it)) {
                let rest = self.consumer(consumer.positions().map(|(index, at)| (index, *at)));
                let Some(rest) = rest else { break };
                consumer = rest;
            }
        }
        Ok(())
    }
}
