//! The `replay` command: repeats one run and prints its summary, or some or all of its events.

use std::time::Duration;

use highwater_timeline::EventKind;

use crate::keys::parse_time;
use crate::output::{Format, Output};
use crate::plan::Plan;
use crate::report::{Entry, Origin, RunReport};
use crate::trace::{Event, Trace};
use crate::{doctor, simulation};

/// A selection of events. The default selects none.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Filter {
    /// List the events that match one of these words: a partition (t0-1), a source (fault, broker2,
    /// prod0, metadata, mark), or any word of the text. Successful disk operations are listed only
    /// if a word starts with "disk".
    #[arg(long, value_name = "WORD", value_delimiter = ',')]
    only: Vec<String>,
    /// List the events from this virtual time on, such as 7.5, 7.5s or 7500ms.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    from: Option<Duration>,
    /// List the events up to this virtual time.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<Duration>,
}

impl Filter {
    fn select(&self, origin: &Origin, plan: &Plan, log: &[(Duration, Event)]) -> Vec<Entry> {
        if self.only.is_empty() && self.from.is_none() && self.until.is_none() {
            return Vec::new();
        }
        let times = self.from.unwrap_or_default()..=self.until.unwrap_or(Duration::MAX);
        let matches = |entry: &Entry| {
            self.only.is_empty() || self.only.iter().any(|word| entry.matches(word))
        };
        let (_, timeline) = crate::timeline::record(plan.clone(), origin.mutant);
        let recorded = timeline
            .events
            .iter()
            .take_while(|it| it.kind != EventKind::Violation);
        let all = log
            .iter()
            .filter_map(Entry::of)
            .chain(recorded.filter_map(Entry::of_metadata));
        let mut entries: Vec<Entry> = all
            .filter(|it| times.contains(&it.at) && matches(it))
            .collect();
        entries.sort_by_key(|entry| entry.at);
        entries
    }
}

/// Runs `plan` and returns the exit code. With `print`, every event is printed as it happens.
pub fn replay(origin: &Origin, plan: &Plan, filter: &Filter, print: bool, format: Format) -> u8 {
    let (output, trace) = (Output::new(format), Trace::new(print));
    if filter.only.iter().any(|word| word.starts_with("disk")) {
        trace.keep_disk_events();
    }
    let mut outcome = simulation::run_traced(plan.clone(), origin.mutant, &trace);
    let events = filter.select(origin, plan, &outcome.log);
    for entry in &events {
        output.text(&entry.to_string());
    }
    if !events.is_empty() {
        output.text("");
    }
    (outcome.log).retain(|(_, event)| !matches!(event, Event::Disk { ok: true, .. }));
    let report = RunReport::new(origin, plan, &outcome);
    // The fingerprint must be the last line: it is used to compare runs across processes.
    output.text(&format!("{report}\n\n{}", doctor::fingerprint(&outcome)));
    let mut json = report.json();
    json["events"] = events.iter().map(Entry::json).collect();
    output.finish(&json);
    u8::from(outcome.failure.is_some())
}
