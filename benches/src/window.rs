//! The measurement window: samples counters, CPU time and memory at its start and end.

use std::time::{Duration, Instant};

use highwater_client::load::{Counts, Histogram, Phase};

use crate::arguments::Span;
use crate::{LoadError, Report, Usage};

/// Interval for polling whether the load has finished.
const TICK: Duration = Duration::from_millis(5);

/// A measurement in progress. Its methods fail if a broker's process is gone.
pub struct Meter<'a> {
    brokers: &'a [u32],
    broker: Option<Usage>,
    generator: Usage,
    start: Instant,
}

impl<'a> Meter<'a> {
    /// Starts measuring this process and the processes `brokers`.
    pub fn start(brokers: &'a [u32]) -> Result<Self, LoadError> {
        Ok(Self {
            brokers,
            generator: Usage::of(std::process::id())?,
            broker: Usage::of_all(brokers)?,
            start: Instant::now(),
        })
    }

    pub fn stop(self) -> Result<Window, LoadError> {
        let end = Self::start(self.brokers)?;
        let used = |(start, end): (Usage, Usage)| end.cpu_seconds - start.cpu_seconds;
        Ok(Window {
            seconds: (end.start - self.start).as_secs_f64(),
            broker_cpu_seconds: self.broker.zip(end.broker).map(used),
            generator_cpu_seconds: used((self.generator, end.generator)),
            usage: end.broker,
        })
    }
}

/// The time and the CPU time between [`Meter::start`] and [`Meter::stop`].
pub struct Window {
    pub seconds: f64,
    pub broker_cpu_seconds: Option<f64>,
    generator_cpu_seconds: f64,
    /// The brokers' usage at the end.
    usage: Option<Usage>,
}

impl Window {
    /// Adds the rates of a Kafka load, and the brokers' CPU time and memory.
    pub fn report(&self, counts: Counts, report: &mut Report) {
        let [requests, records, bytes] =
            [counts.requests, counts.records, counts.bytes].map(|it| it as f64);
        report
            .number("seconds", self.seconds, "s")
            .count("requests", counts.requests)
            .count("records", counts.records)
            .count("bytes", counts.bytes)
            .number("requests_s", requests / self.seconds, "requests/s")
            .number("records_s", records / self.seconds, "records/s")
            .number("mb_s", bytes / 1e6 / self.seconds, "MB/s");
        if let Some((cpu, usage)) = self.broker_cpu_seconds.zip(self.usage) {
            report
                .number("broker_cpu_s", cpu, "s")
                .number("broker_cpu_s_gb", cpu * 1e9 / bytes, "CPU s/GB")
                .number("broker_cpu_s_mrec", cpu * 1e6 / records, "CPU s/M records")
                .number(
                    "broker_cpu_s_mreq",
                    cpu * 1e6 / requests,
                    "CPU s/M requests",
                )
                .number("broker_rss_mib", usage.rss_mib, "MiB")
                .number("broker_anon_mib", usage.anon_mib, "MiB");
        }
    }

    /// Reports the rate of an MQTT load, and the CPU time of each process per million messages.
    pub fn message_report(&self, title: &'static str, messages: u64) -> Report {
        let per_million = |cpu: f64| cpu * 1e6 / messages as f64;
        let unit = "CPU s/M messages";
        let mut report = Report::new(title);
        report
            .number("seconds", self.seconds, "s")
            .count("messages", messages)
            .number("messages_s", messages as f64 / self.seconds, "messages/s");
        if let Some(cpu) = self.broker_cpu_seconds {
            report.number("broker_cpu_s", cpu, "s");
            report.number("broker_cpu_s_mrec", per_million(cpu), unit);
        }
        let generator = per_million(self.generator_cpu_seconds);
        report.number("generator_cpu_s_mrec", generator, unit);
        report
    }
}

/// The work of one thread, which returns its latencies.
pub type Worker<'a> = Box<dyn FnOnce(&Phase) -> Result<Histogram, LoadError> + Send + 'a>;

/// Runs `workers` through `span`, and reports their totals, the window and its latencies.
pub fn measure(
    title: &'static str,
    span: &Span,
    workers: Vec<Worker<'_>>,
) -> Result<Report, LoadError> {
    let phase = Phase::after(span.warmup());
    let (latencies, watched) = phase.run(workers, |it| watch(&phase, span, it))?;
    let (window, counts) = watched?;
    let mut report = Report::new(title);
    report
        .count("total_records", phase.counts().records)
        .count("total_bytes", phase.counts().bytes);
    window.report(counts, &mut report);
    report.latencies("", &latencies);
    Ok(report)
}

/// Waits for the warm-up and the window, or until the load `is_finished`, and then stops `phase`.
/// Returns the window and what was completed in it.
pub fn watch(
    phase: &Phase,
    span: &Span,
    is_finished: &dyn Fn() -> bool,
) -> Result<(Window, Counts), LoadError> {
    let sleep_until = |end: Instant| {
        while !is_finished()
            && let Some(left) = end.checked_duration_since(Instant::now())
        {
            std::thread::sleep(left.min(TICK));
        }
    };
    sleep_until(phase.start);
    let meter = Meter::start(&span.broker_pids).inspect_err(|_| phase.stop())?;
    let first = phase.counts();
    sleep_until(meter.start + span.measured());
    let window = meter.stop();
    let mut counts = phase.counts();
    phase.stop();
    counts.requests -= first.requests;
    counts.records -= first.records;
    counts.bytes -= first.bytes;
    Ok((window?, counts))
}
