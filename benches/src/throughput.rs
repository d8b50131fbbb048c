//! A message rate with the CPU time that the broker and the load generator spent on it.

use std::time::Instant;

use crate::LoadError;
use crate::report::Report;
use crate::usage::Usage;

/// Messages, time and CPU time between [`Meter::start`] and [`Meter::stop`].
#[derive(Clone, Copy, Debug)]
pub struct Throughput {
    messages: u64,
    seconds: f64,
    broker_cpu_seconds: Option<f64>,
    generator_cpu_seconds: f64,
}

impl Throughput {
    /// Adds the rate, and the CPU seconds of each process per million messages.
    pub fn report(&self, report: &mut Report) {
        let per_million = |cpu: f64| cpu * 1e6 / self.messages as f64;
        let unit = "CPU s/M messages";
        let rate = self.messages as f64 / self.seconds;
        report
            .number("seconds", self.seconds, "s")
            .count("messages", self.messages)
            .number("messages_s", rate, "messages/s");
        if let Some(cpu) = self.broker_cpu_seconds {
            report.number("broker_cpu_s", cpu, "s").number(
                "broker_cpu_s_mrec",
                per_million(cpu),
                unit,
            );
        }
        let generator = per_million(self.generator_cpu_seconds);
        report.number("generator_cpu_s_mrec", generator, unit);
    }
}

/// A measurement in progress.
#[derive(Debug)]
pub struct Meter<'a> {
    brokers: &'a [u32],
    broker: Option<Usage>,
    generator: Usage,
    start: Instant,
}

impl<'a> Meter<'a> {
    /// Starts measuring this process and the processes `brokers`.
    ///
    /// # Errors
    /// [`LoadError::Io`] when a broker's process is gone.
    pub fn start(brokers: &'a [u32]) -> Result<Self, LoadError> {
        Ok(Self {
            brokers,
            broker: Usage::of_all(brokers)?,
            generator: Usage::of(std::process::id())?,
            start: Instant::now(),
        })
    }

    /// Ends the measurement, during which `messages` were counted.
    ///
    /// # Errors
    /// As [`Meter::start`].
    pub fn stop(self, messages: u64) -> Result<Throughput, LoadError> {
        let end = Self::start(self.brokers)?;
        let used = |(start, end): (Usage, Usage)| end.cpu_seconds - start.cpu_seconds;
        Ok(Throughput {
            messages,
            seconds: (end.start - self.start).as_secs_f64(),
            broker_cpu_seconds: self.broker.zip(end.broker).map(used),
            generator_cpu_seconds: used((self.generator, end.generator)),
        })
    }
}
