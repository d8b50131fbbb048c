//! The results of `bench`, as a table or as JSON.

use std::io::Write;

use highwater_client::kafka::{Acks, Config, Topic};
use highwater_client::load::Tally;
use serde_json::{Value, json};

use super::{Plan, Workload};
use crate::command::failure::Failure;
use crate::command::interrupt;
use crate::command::output::{self, Output, count};
use crate::command::terminal;
use crate::units::Unit;

const HEADER: [&str; 8] = [
    "phase",
    "records",
    "records/s",
    "MB/s",
    "p50 ms",
    "p99 ms",
    "p99.9 ms",
    "max ms",
];

/// The share of the requested rate below which the report points out the difference.
const SUSTAINED_SHARE: f64 = 0.95;

/// The conditions and the results of a run.
pub struct Report {
    /// The conditions, for people.
    heading: String,
    /// The conditions, for scripts.
    json: Value,
    rate: Option<u64>,
    is_temporary: bool,
    phases: Vec<(&'static str, Tally)>,
    /// The records written and the records read back.
    counts: Option<(u64, u64)>,
}

impl Report {
    /// Starts a report on `topic`, whose settings are `configs`.
    pub fn new(plan: &Plan, topic: &Topic, is_temporary: bool, configs: &[Config]) -> Self {
        let durability = configs.iter().find(|config| config.name == "durability");
        let durability = durability.and_then(|config| config.value.as_deref());
        let replica_count = topic.partitions.first().map_or(0, |it| it.replicas.len());
        let mut heading = format!(
            "Topic {}{}: {}, {}\nDurability: {}\n",
            topic.name,
            if is_temporary { " (temporary)" } else { "" },
            count(topic.partitions.len() as u64, "partition"),
            count(replica_count as u64, "replica"),
            durability.unwrap_or("not reported by the broker")
        );
        let mut json = json!({
            "topic": topic.name,
            "is_temporary": is_temporary,
            "partitions": topic.partitions.len(),
            "replicas": replica_count,
            "durability": durability,
        });
        if plan.workload != Workload::Consume {
            let acks = match plan.acks {
                Acks::All => "all",
                Acks::Leader => "1",
                Acks::None => "0",
            };
            let (key, value) = match plan.workload {
                Workload::Mqtt => ("qos", json!(plan.qos.level())),
                _ => ("acks", json!(acks)),
            };
            let rate = plan.rate.map(|rate| format!("{rate} records/s"));
            heading += &format!(
                "Load: {}, {key}={}, records of {}, {}\n",
                count(plan.producer_count as u64, "producer"),
                value.to_string().trim_matches('"'),
                Unit::Bytes
                    .exact_text(plan.record_bytes)
                    .unwrap_or_default(),
                rate.as_deref().unwrap_or("unlimited rate"),
            );
            (json[key], json["rate"]) = (value, json!(plan.rate));
            json["producers"] = json!(plan.producer_count);
            json["record_bytes"] = json!(plan.record_bytes);
        }
        Self {
            heading,
            json,
            rate: plan.rate,
            is_temporary,
            phases: Vec::new(),
            counts: None,
        }
    }

    /// Adds the result of a phase.
    pub fn add(&mut self, name: &'static str, tally: Tally) {
        self.phases.push((name, tally));
    }

    /// Records the counts to compare, unless a signal has cut the reading short.
    pub fn verify(&mut self, written: u64, read: u64) {
        self.counts = (!interrupt::is_requested()).then_some((written, read));
    }

    /// Whether the counts match. Other producers may add records to an existing topic.
    fn is_verified(&self) -> Option<bool> {
        let (written, read) = self.counts?;
        Some(read == written || read > written && !self.is_temporary)
    }

    /// Writes the report.
    ///
    /// # Errors
    /// After writing it, if the run was interrupted or the counts do not match.
    pub fn print(mut self, format: Output) -> Result<(), Failure> {
        let (notes, is_interrupted) = (self.notes(), interrupt::is_requested());
        match format {
            Output::Json => {
                self.json["phases"] = self.phases.iter().map(to_json).collect();
                self.json["is_verified"] = json!(self.is_verified());
                self.json["is_interrupted"] = json!(is_interrupted);
                self.json["notes"] = json!(notes);
                output::print_json(&self.json)?;
            }
            Output::Table => {
                let rows: Vec<_> = self.phases.iter().map(to_row).collect();
                let table = output::table(&HEADER, &rows);
                let notes: String = notes.iter().flat_map(|note| ["\n", note]).collect();
                let text = format!("{}\n{table}{notes}", self.heading);
                writeln!(terminal::stdout(), "{}", text.trim_end())?;
            }
        }
        match self.counts {
            _ if is_interrupted => Err(Failure::failed("interrupted; the results are partial.")),
            Some((written, read)) if self.is_verified() == Some(false) => {
                Err(Failure::failed(format!(
                    "wrote {written} records, but read back {read}. With acks=0 or QoS 0 the \
                     broker does not report rejected records; otherwise check its log."
                )))
            }
            _ => Ok(()),
        }
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        match self.counts {
            Some((written, read)) if read == written => {
                notes.push(format!(
                    "Verified: read back {}, as many as were written.",
                    count(read, "record")
                ));
            }
            Some((written, read)) if self.is_verified() == Some(true) => notes.push(format!(
                "Read back {read} records, {} more than were written: other producers are active.",
                read - written
            )),
            _ => {}
        }
        let Some((_, written)) = self.phases.first() else {
            return notes;
        };
        if written.is_throttled {
            notes.push("A quota throttled the producers: see `highwater quota list`.".to_owned());
        }
        let achieved = per_second(written.record_count, written);
        match self.rate {
            Some(rate) if achieved < rate as f64 * SUSTAINED_SHARE => notes.push(format!(
                "The rate of {rate} records/s was not sustained; latency includes the backlog."
            )),
            None if written.latency.count() > 0 => {
                notes.push(
                    "Latency at an unlimited rate is mostly queueing: try --rate.".to_owned(),
                );
            }
            _ => {}
        }
        notes
    }
}

fn per_second(amount: u64, tally: &Tally) -> f64 {
    match amount {
        0 => 0.0,
        _ => amount as f64 / tally.elapsed.as_secs_f64(),
    }
}

fn latencies(Tally { latency, .. }: &Tally) -> Option<[(&'static str, f64); 4]> {
    (latency.count() > 0).then(|| latency.summary_ms())
}

fn to_row((name, tally): &(&str, Tally)) -> Vec<String> {
    let mut row = vec![
        (*name).to_owned(),
        tally.record_count.to_string(),
        format!("{:.0}", per_second(tally.record_count, tally)),
        format!("{:.1}", per_second(tally.bytes, tally) / 1e6),
    ];
    row.extend(
        latencies(tally)
            .iter()
            .flatten()
            .map(|(_, ms)| format!("{ms:.2}")),
    );
    row.resize(HEADER.len(), "-".to_owned());
    row
}

fn to_json((name, tally): &(&str, Tally)) -> Value {
    json!({
        "name": name,
        "records": tally.record_count,
        "bytes": tally.bytes,
        "seconds": tally.elapsed.as_secs_f64(),
        "records_per_second": per_second(tally.record_count, tally),
        "mb_per_second": per_second(tally.bytes, tally) / 1e6,
        "latency_ms": latencies(tally).map(Value::from_iter),
    })
}
