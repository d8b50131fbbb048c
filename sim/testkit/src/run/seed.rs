//! Runs the command against one cluster, in a task of that cluster.

mod check;
mod command;
mod waiting;

use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use clap::ValueEnum;
use highwater_timeline::Violation;

use super::checks::{Ending, Evidence};
use super::finding::{Finding, Kind, Severity};
use super::options::{Options, repeat_command};
use super::report::{Problem, SeedReport, Status};
use super::stored::Stored;
use crate::traffic::Traffic;
use crate::world::World;
use crate::{Addresses, Error, Result};

/// Long enough for a healthy cluster to apply the last requests and write transaction markers.
const SETTLE_TIME: Duration = Duration::from_secs(3);

const CONNECT_ADVICE: &str = "it must read KAFKA_BOOTSTRAP_SERVERS or MQTT_URL, or use the fixed ports of --kafka-port or --mqtt-port";

pub(super) struct Seed {
    pub number: u64,
    pub world: Rc<World>,
    pub addresses: Addresses,
    pub options: Options,
}

impl Seed {
    pub async fn run(self) -> Result<SeedReport> {
        self.prepare_output()?;
        self.world.traffic.replace(Some(Traffic {
            matching: self.options.matching.clone(),
            ..Traffic::default()
        }));
        let (ending, mut problem) = match self.set_up().await? {
            None => self.supervise().await?,
            problem => (Ending::Failed, problem),
        };
        let evidence = self.collect(ending).await?;
        let (mut findings, reasons) = self.judge(&evidence);
        if problem.is_none() && self.has_connected(&evidence) {
            match self.run_check(&evidence, &findings).await? {
                Ok(failures) if failures.is_empty() => findings.retain(|finding| {
                    // The check has decided what the kit could not.
                    (finding.kind, finding.severity) != (Kind::Unchecked, Severity::Warning)
                }),
                Ok(failures) => findings.extend(failures),
                Err(failure) => problem = Some(failure),
            }
        }
        for reason in reasons {
            match &mut problem {
                None => problem = Some(Problem::new(Status::Inconclusive, reason)),
                Some(it) if it.status == Status::Failed || it.message == reason => {}
                Some(it) => it.message = format!("{}\n  also:     {reason}", it.message),
            }
        }
        for finding in findings
            .iter_mut()
            .filter(|it| self.options.allow.contains(&it.kind))
        {
            finding.severity = Severity::Allowed;
        }
        findings.sort_by_key(|it| (it.severity, it.kind, it.at));
        for same_kind in findings.chunk_by_mut(|a, b| (a.kind, a.severity) == (b.kind, b.severity))
        {
            self.link_timeline(same_kind)?;
        }
        if let Some(problem) = &mut problem {
            let title = format!("Seed {}", self.number);
            let page = self
                .world
                .history
                .page(&self.world, title, Some(problem.message.clone()));
            problem.timeline = self.save(".html", &page)?;
            if problem.status != Status::Inconclusive && problem.output.is_empty() {
                problem.output = last_lines(&self.path(".log"));
            }
        }
        let note = "records that a client never sent were not checked; to check them, add --check";
        let is_declared = self.options.check.is_some() || self.options.pipelines().next().is_some();
        Ok(SeedReport {
            note: (!is_declared).then_some(note),
            seconds: self.world.clock.elapsed().as_secs_f64(),
            seed: self.number,
            findings,
            problem,
            faults: evidence.faults.into_iter().map(|it| it.text).collect(),
            log: self.path(".log").display().to_string(),
            check_output: last_lines(&self.path("-check.log")),
            repeat: repeat_command(self.number),
        })
    }

    /// Removes what an earlier run of this seed has left.
    fn prepare_output(&self) -> Result<()> {
        let pages = Kind::value_variants()
            .iter()
            .map(|kind| format!("-{kind}.html"));
        let files = [".html", ".log", "-check.log", "-records.jsonl"].map(str::to_owned);
        for suffix in pages.chain(files) {
            let _ = fs::remove_file(self.path(&suffix));
        }
        let (directory, log) = (self.path(""), self.path(".log"));
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir_all(&self.options.output)
            .and_then(|()| fs::create_dir(&directory))
            .map_err(cannot_write(&directory))?;
        fs::write(&log, "").map_err(cannot_write(&log))
    }

    fn has_connected(&self, evidence: &Evidence) -> bool {
        self.world.connection_count.get() > evidence.traffic.first_connection
    }

    /// Returns the findings, and the reasons why there is no verdict.
    fn judge(&self, evidence: &Evidence) -> (Vec<Finding>, Vec<String>) {
        let options = &self.options;
        if !self.has_connected(evidence) {
            return (
                Vec::new(),
                vec![format!("the command never connected; {CONNECT_ADVICE}")],
            );
        }
        let (findings, mut reasons) = evidence.judge(&options.declarations());
        if !evidence.has_checked_records() {
            let advice = match options.setup {
                Some(_) => "see its output, and the timeline",
                None => "see its output, or write input with --setup",
            };
            reasons.push(format!("nothing was checked: the logs have no record that the command wrote or received; {advice}"));
        }
        if evidence.faults.is_empty() && !options.no_faults {
            let reason =
                "no fault was injected, because the command sent no request that one applies to";
            reasons.push(reason.into());
        }
        (findings, reasons)
    }

    async fn collect(&self, ending: Ending) -> Result<Evidence> {
        let world = &self.world;
        let exited_at = world.runtime.mono();
        // An isolated leader loses its records only if the fault lasts until the failover.
        while world.chaos.is_active() {
            world.advance(SETTLE_TIME).await?;
        }
        world.wait_until_healthy().await?;
        world.advance(SETTLE_TIME).await?;
        let traffic = world.traffic.take().expect("the traffic is recorded");
        Ok(Evidence {
            stored: Stored::read(world, &traffic.groups, &traffic.matching).await?,
            traffic,
            faults: world.chaos.injected.take(),
            ending,
            exited_at,
        })
    }

    /// The findings of one kind share a page, which explains the first.
    fn link_timeline(&self, findings: &mut [Finding]) -> Result<()> {
        let first = &findings[0];
        if first.severity != Severity::Error
            && (first.kind, first.severity) != (Kind::Unprocessed, Severity::Inconclusive)
        {
            return Ok(());
        }
        // The page shows this above the brokers' steps.
        let mut lines = vec![first.sentence()];
        lines.extend(first.cause.iter().map(|cause| format!("Cause: {cause}.")));
        lines.extend(first.steps.iter().map(ToString::to_string));
        let violation = Violation {
            property: first.kind.to_string(),
            detail: lines.join("\n"),
            subject: first.subject.clone(),
            since: Some(first.at),
        };
        let title = format!("Seed {}", self.number);
        let page = self
            .world
            .history
            .explain(title, repeat_command(self.number), violation);
        let path = self.save(&format!("-{}.html", first.kind), &page)?;
        for finding in &mut findings[1..] {
            finding.timeline = Some(format!("{path}#cursor={:.6}", finding.at.as_secs_f64()));
        }
        findings[0].timeline = Some(path);
        Ok(())
    }

    fn save(&self, suffix: &str, page: &str) -> Result<String> {
        let path = self.path(suffix);
        fs::write(&path, page).map_err(cannot_write(&path))?;
        Ok(path.display().to_string())
    }

    fn path(&self, suffix: &str) -> PathBuf {
        self.options
            .output
            .join(format!("seed-{}{suffix}", self.number))
    }
}

fn last_lines(path: &Path) -> Vec<String> {
    let bytes = fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let mut lines = Vec::from_iter(text.lines().rev().take(5).map(str::to_owned));
    lines.reverse();
    lines
}

fn cannot_write(path: &Path) -> impl Fn(std::io::Error) -> Error {
    move |error| {
        Error::Invalid(format!(
            "cannot write {}: {error}; choose another --output",
            path.display()
        ))
    }
}
