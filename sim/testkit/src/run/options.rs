//! The command line of `highwater-testkit run`.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::checks::{Declarations, Guarantee, Pipeline, Route};
use super::finding::Kind;
use crate::Topic;
use crate::matching::Matching;
use crate::world::FaultKind;

/// What to run, which faults to inject, and what to report.
#[derive(Args, Clone)]
#[group(skip)]
pub struct Options {
    /// The number of runs, with consecutive seeds from --seed on
    #[arg(long, value_name = "N", default_value = "10")]
    pub(super) seeds: NonZeroUsize,
    /// How many seeds run at once [default: the number of cores; 1 with fixed ports]
    #[arg(short, long, value_name = "N")]
    pub(super) jobs: Option<NonZeroUsize>,
    /// Use the defaults of another broker for fsync, min.insync.replicas and the failover time
    #[arg(long, value_name = "BROKER")]
    pub(super) like: Option<Like>,
    /// Create this topic first; may be repeated
    #[arg(long = "topic", value_name = "NAME[:PARTITIONS]", value_parser = topic)]
    pub(super) topics: Vec<Topic>,
    /// A shell command that runs first and without faults, for example to write the input
    #[arg(long, value_name = "COMMAND")]
    pub(super) setup: Option<String>,

    /// Stop a service when it has written, received and committed nothing for this long, and has
    /// no declared input left
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub(super) idle: Option<Duration>,
    /// Stop a service after this long
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub(super) duration: Option<Duration>,
    /// Without --duration, a command that runs for this long has hung
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "600")]
    pub(super) timeout: Duration,

    /// Also kill the command with SIGKILL, above all just before and after a commit, and start it again
    #[arg(long)]
    pub(super) kill: bool,
    /// How long a broker or an MQTT subscriber stays away at least
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "1")]
    pub(super) outage: Duration,
    /// How long all writes fail. To test the handling of delivery errors, exceed the producer's
    /// delivery timeout
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "8")]
    pub(super) write_outage: Duration,
    /// Leave out these faults
    #[arg(long, value_name = "FAULT", value_delimiter = ',')]
    pub(super) without: Vec<FaultKind>,
    /// Only observe the command
    #[arg(long, conflicts_with = "kill")]
    pub(super) no_faults: bool,

    /// Each record of the topic INPUT gives one in OUTPUT, which may be repeated
    #[arg(long, value_name = "INPUT:OUTPUT[:GROUP]")]
    at_least_once: Vec<Route>,
    /// Each record of the topic INPUT gives exactly one in OUTPUT
    #[arg(long, value_name = "INPUT:OUTPUT[:GROUP]")]
    exactly_once: Vec<Route>,
    /// What an output has in common with its input: `key`, or `field:NAME` of a JSON value.
    /// `count` compares only the totals
    #[arg(long = "match", value_name = "BY", default_value = "count")]
    pub(super) matching: Matching,
    /// A shell command that runs last, and fails the seed unless it exits with 0. The file
    /// HIGHWATER_RECORDS has the stored records as JSON lines. If it prints `missing`, `repeated` or
    /// `reordered`, best with the id of an input record, the report explains the cause
    #[arg(long, value_name = "COMMAND")]
    pub(super) check: Option<String>,
    /// These kinds of findings do not fail the run
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    pub(super) allow: Vec<Kind>,

    /// The format of the report on standard output
    #[arg(long, default_value = "text")]
    pub(super) format: Format,
    /// The directory for the command's output and the timelines
    #[arg(long, value_name = "DIRECTORY", default_value = "highwater-report")]
    pub(super) output: PathBuf,
    /// The program and its arguments
    #[arg(last = true, required = true)]
    pub(super) command: Vec<String>,
}

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum Like {
    Kafka,
}

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum Format {
    Text,
    Json,
    Junit,
}

impl Options {
    pub(super) fn declarations(&self) -> Declarations<'_> {
        Declarations {
            pipelines: self.pipelines().collect(),
            has_check: self.check.is_some(),
            has_kill: self.kill,
        }
    }

    pub(super) fn pipelines(&self) -> impl Iterator<Item = Pipeline<'_>> {
        let at_least_once = self
            .at_least_once
            .iter()
            .map(|it| (it, Guarantee::AtLeastOnce));
        let exactly_once = self
            .exactly_once
            .iter()
            .map(|it| (it, Guarantee::ExactlyOnce));
        at_least_once
            .chain(exactly_once)
            .map(|(route, guarantee)| Pipeline { route, guarantee })
    }
}

impl Like {
    pub fn settings(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Kafka => &[
                ("durability", "replicated"),
                // Kafka leaves the write-back to Linux, which begins it after 30 seconds.
                ("log.flush.interval.ms", "30000"),
                ("min.insync.replicas", "1"),
                ("broker.heartbeat.interval.ms", "2000"),
                ("broker.session.timeout.ms", "9000"),
                ("replica.lag.time.max.ms", "30000"),
                ("group.initial.rebalance.delay.ms", "3000"),
            ],
        }
    }
}

/// The command line of this process, changed to run only `seed`.
pub(super) fn repeat_command(seed: u64) -> String {
    let mut given = std::env::args_os().map(|it| it.to_string_lossy().into_owned());
    let mut words = Vec::new();
    while let Some(word) = given.next().filter(|it| it != "--") {
        if word == "--seed" || word == "--seeds" {
            given.next();
        } else if !word.starts_with("--seed=") && !word.starts_with("--seeds=") {
            words.push(word);
        }
    }
    words.extend(["--seed", &seed.to_string(), "--seeds", "1", "--"].map(str::to_owned));
    words.extend(given);
    shlex::try_join(words.iter().map(String::as_str)).expect("arguments have no NUL byte")
}

fn topic(text: &str) -> Result<Topic, std::num::ParseIntError> {
    Ok(match text.split_once(':') {
        Some((name, count)) => Topic::from(name).partitions(count.parse()?),
        None => Topic::from(text),
    })
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let number = text.parse().ok().filter(|it| (0.0..=86_400.0).contains(it));
    number
        .map(Duration::from_secs_f64)
        .ok_or("expected a number of seconds, at most 86400")
}
