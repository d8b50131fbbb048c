//! The result of all seeds, as text, JSON or JUnit XML.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use serde_json::json;

use super::finding::{Finding, Kind, Severity, counted};
use super::options::Format;

/// How many further findings with the same cause and seed the text shows.
const OTHERS_MAX: usize = 3;

/// The values are exit codes. Of several failures, the lowest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Status {
    Passed = 0,
    Findings = 1,
    Failed = 3,
    Hung = 4,
    Inconclusive = 5,
}

/// Why a seed does not pass, whatever its findings.
#[derive(Serialize)]
pub(super) struct Problem {
    pub status: Status,
    pub message: String,
    pub timeline: String,
    /// The last lines of the output of a command that failed or hung.
    pub output: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct SeedReport {
    pub seed: u64,
    pub findings: Vec<Finding>,
    pub problem: Option<Problem>,
    /// What the options leave untested.
    pub note: Option<&'static str>,
    pub seconds: f64,
    pub faults: Vec<String>,
    /// The file with the command's output.
    pub log: String,
    /// The last lines of the output of `--check`.
    pub check_output: Vec<String>,
    pub repeat: String,
}

impl Problem {
    pub fn new(status: Status, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
            timeline: String::new(),
            output: Vec::new(),
        }
    }
}

impl SeedReport {
    pub fn status(&self) -> Status {
        let worst = self.findings.iter().map(|finding| finding.severity).min();
        match (worst, &self.problem) {
            (Some(Severity::Error), _) => Status::Findings,
            (_, Some(problem)) => problem.status,
            (Some(Severity::Inconclusive), None) => Status::Inconclusive,
            (_, None) => Status::Passed,
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

pub(super) fn status(seeds: &[SeedReport]) -> Status {
    let failures = seeds
        .iter()
        .map(SeedReport::status)
        .filter(|it| *it != Status::Passed);
    failures.min().unwrap_or(Status::Passed)
}

pub(super) fn render(seeds: &[SeedReport], format: Format) -> String {
    match format {
        Format::Text => text(seeds),
        Format::Json => {
            let mut report = json!({"status": status(seeds), "seeds": seeds});
            for (index, seed) in seeds.iter().enumerate() {
                report["seeds"][index]["status"] = json!(seed.status());
            }
            format!("{report:#}")
        }
        Format::Junit => junit(seeds),
    }
}

/// For each cause, shows the findings of the first seed, and counts the seeds.
fn text(seeds: &[SeedReport]) -> String {
    let mut findings = BTreeMap::new();
    let mut problems = BTreeMap::new();
    for seed in seeds {
        for it in &seed.findings {
            findings
                .entry(cause(it))
                .or_insert((seed, it, BTreeSet::new()))
                .2
                .insert(seed.seed);
        }
        if let Some(it) = &seed.problem {
            problems.entry(&it.message).or_insert((seed, it, 0)).2 += 1;
        }
    }
    let mut lines = Vec::new();
    for (seed, finding, numbers) in findings.into_values() {
        lines.extend(describe(seed, finding, numbers.len()));
    }
    for (seed, problem, count) in problems.into_values() {
        lines.push(format!(
            "{} in {}: {}",
            problem.status,
            counted(count, "seed"),
            problem.message
        ));
        lines.extend(seed.faults.last().map(|it| field("after", it)));
        lines.push(field("output", &seed.log));
        lines.extend(problem.output.iter().map(|it| format!("    | {it}")));
        lines.push(field("timeline", &problem.timeline));
        lines.push(field("repeat", &seed.repeat));
    }
    lines.extend(
        seeds
            .iter()
            .find_map(|it| it.note)
            .map(|it| format!("note: {it}")),
    );
    lines.push(format!(
        "{} of {} passed, with {}",
        count_of(seeds, Status::Passed),
        counted(seeds.len(), "seed"),
        counted(seeds.iter().map(|it| it.faults.len()).sum(), "fault")
    ));
    lines.join("\n")
}

fn describe(seed: &SeedReport, finding: &Finding, seed_count: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let Finding { severity, kind, .. } = finding;
    let count = counted(seed_count, "seed");
    let example = if seed_count > 1 {
        &format!(", such as seed {}", seed.seed)
    } else {
        ""
    };
    lines.push(format!(
        "{severity}[{kind}] in {count}{example}: {}",
        finding.sentence()
    ));
    let same_cause = seed
        .findings
        .iter()
        .filter(|it| cause(it) == cause(finding));
    let mut others = same_cause.skip(1);
    for it in others.by_ref().take(OTHERS_MAX) {
        lines.push(field("also", &it.sentence()));
    }
    if let more @ 1.. = others.count() {
        lines.push(field("also", &format!("{more} more; see --format json")));
    }
    if *severity > Severity::Warning {
        return lines;
    }
    lines.extend(finding.cause.iter().map(|cause| field("cause", cause)));
    lines.push(field("fix", finding.fix));
    if let Some(timeline) = &finding.timeline {
        lines.extend(
            finding
                .steps
                .iter()
                .map(|step| field("step", &step.to_string())),
        );
        lines.extend(finding.records.iter().map(|it| field("records", it)));
        lines.extend(finding.fault.iter().map(|it| field("fault", it)));
        if *kind == Kind::CheckFailed {
            lines.extend(seed.check_output.iter().map(|line| format!("    | {line}")));
        }
        lines.push(field("timeline", timeline));
        lines.push(field("repeat", &seed.repeat));
    }
    lines
}

fn cause(finding: &Finding) -> impl Ord {
    (finding.severity, finding.kind, &finding.topic, finding.fix)
}

fn field(name: &str, value: &str) -> String {
    format!("  {:9} {value}", format!("{name}:"))
}

/// Each seed is a test case.
fn junit(seeds: &[SeedReport]) -> String {
    let tests = seeds.len();
    let failures = count_of(seeds, Status::Findings);
    let errors = tests - failures - count_of(seeds, Status::Passed);
    let mut lines = vec![
        r#"<?xml version="1.0" encoding="UTF-8"?>"#.to_owned(),
        format!(
            r#"<testsuite name="highwater-testkit" tests="{tests}" failures="{failures}" errors="{errors}">"#
        ),
    ];
    for seed in seeds {
        let body = escape(&text(std::slice::from_ref(seed)));
        let element = match (seed.status(), &seed.problem) {
            (Status::Findings, _) => {
                let message = body.lines().next().unwrap_or_default();
                format!(r#"<failure message="{message}">{body}</failure>"#)
            }
            (_, Some(it)) => format!(r#"<error message="{}">{body}</error>"#, escape(&it.message)),
            (Status::Inconclusive, None) => {
                let message = body.lines().next().unwrap_or_default();
                format!(r#"<error message="{message}">{body}</error>"#)
            }
            (_, None) => format!("<system-out>{body}</system-out>"),
        };
        let number = seed.seed;
        let time = seed.seconds;
        lines.push(format!(
            r#"<testcase classname="highwater-testkit" name="seed {number}" time="{time:.3}">{element}</testcase>"#
        ));
    }
    lines.push("</testsuite>".to_owned());
    lines.join("\n")
}

fn count_of(seeds: &[SeedReport], status: Status) -> usize {
    seeds.iter().filter(|it| it.status() == status).count()
}

/// XML 1.0 cannot represent most control characters.
fn escape(text: &str) -> String {
    text.replace(|it: char| it.is_control() && it != '\n', " ")
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::finding::Kind;
    use crate::traffic::Origin;

    #[test]
    fn the_text_shows_or_counts_each_finding_of_a_seed() {
        let finding = |it| Finding::new(Kind::Missed, &Origin::default(), format!("gap {it}"), "");
        let text = text(&[SeedReport {
            check_output: Vec::new(),
            seed: 0,
            findings: (0..6).map(finding).collect(),
            problem: None,
            note: None,
            seconds: 0.0,
            faults: Vec::new(),
            log: String::new(),
            repeat: String::new(),
        }]);
        assert!(text.contains("gap 3\n  also:     2 more"), "{text}");
    }
}
