//! Derives the findings from the traffic and the final logs, without I/O.
//!
//! Where the evidence also fits a correct application, a check reports no error. It reports
//! `unchecked` instead, which keeps the seed from passing unless the user's `--check` decides.

mod advice;
mod backlog;
mod cause;
mod consumption;
mod deliveries;
mod evidence;
mod identities;
mod pipeline;
mod sessions;
mod suspects;
#[cfg(test)]
mod tests;
mod unacknowledged;
mod verdict;
mod writes;

use super::finding::{Finding, Kind, Severity};
use crate::traffic::{Origin, Risk};
pub(super) use backlog::{Backlog, Patience};
use consumption::Consumption;
pub(super) use evidence::{Ending, Evidence};
pub(super) use pipeline::{Guarantee, Pipeline, Route, missing_topic};
pub(super) use verdict::{check_failed, record_id};

/// What the options say about the command.
#[derive(Default)]
pub(super) struct Declarations<'a> {
    pub pipelines: Vec<Pipeline<'a>>,
    pub has_check: bool,
    pub has_kill: bool,
}

impl Declarations<'_> {
    fn names(&self, topic: &str) -> bool {
        let mut routes = self.pipelines.iter().map(|pipeline| pipeline.route);
        routes.any(|route| route.input == topic || route.output == topic)
    }
}

impl Evidence {
    /// Returns the findings, and the reasons why a pipeline has no verdict.
    pub fn judge(&self, declarations: &Declarations<'_>) -> (Vec<Finding>, Vec<String>) {
        let (mut findings, mut reasons) = (self.findings(), Vec::new());
        // An output that was not stored does no harm unless its input is committed, which the
        // pipeline's checks find. They also cover the topics between its input and its output.
        findings.retain(|finding| {
            let is_covered = |name: &str| {
                declarations
                    .pipelines
                    .iter()
                    .any(|pipeline| pipeline.route.output == name)
                    || self.is_intermediate(name, declarations)
            };
            !(matches!(finding.kind, Kind::NotStored | Kind::Unchecked)
                && finding.topic.as_deref().is_some_and(is_covered))
        });
        // At-least-once delivery allows what a retry does to the output.
        for finding in &mut findings {
            let is_output = declarations.pipelines.iter().any(|pipeline| {
                pipeline.guarantee == Guarantee::AtLeastOnce
                    && finding.topic.as_ref() == Some(&pipeline.route.output)
            });
            match finding.kind {
                Kind::Duplicated if is_output => finding.severity = Severity::Info,
                Kind::Reordered if is_output => finding.severity = Severity::Warning,
                _ => {}
            }
        }
        for pipeline in &declarations.pipelines {
            match pipeline.check(self) {
                Ok(more) => findings.extend(more),
                Err(why) => reasons.push(why),
            }
        }
        let sinks = self.sinks(declarations);
        let behind = sinks.iter().filter(|input| input.is_off_by_one());
        findings.extend(behind.filter_map(Consumption::commit_behind));
        if declarations.has_check {
            for finding in findings
                .iter_mut()
                .filter(|finding| finding.kind == Kind::Unchecked)
            {
                finding.severity = Severity::Warning;
            }
        }
        findings.extend(self.unchecked_consumers(&sinks, declarations));
        (findings, reasons)
    }

    /// The findings that need no declaration from the user.
    fn findings(&self) -> Vec<Finding> {
        let observed = [
            writes::check(self),
            sessions::check(self),
            deliveries::read_aborted(self),
            deliveries::fetched_again(self),
            deliveries::received_again(self),
        ];
        let risks = self.traffic.risks.iter();
        let risks = risks.map(|((risk, _), origin)| risky_setting(*risk, origin));
        observed.into_iter().flatten().chain(risks).collect()
    }

    /// The topics that the command reads, and whose results the kit cannot see.
    fn sinks(&self, declarations: &Declarations<'_>) -> Vec<Consumption<'_>> {
        let topics = self.stored.topics.iter().filter(|(_, topic)| {
            topic.records().next().is_some()
                && !declarations.names(&topic.name)
                && !self.is_intermediate(&topic.name, declarations)
        });
        let inputs = topics.map(|(id, _)| Consumption::new(self, *id, None));
        inputs.filter(|input| input.reader().is_some()).collect()
    }

    /// Whether a command with a declared pipeline both writes and reads the topic, as Kafka Streams
    /// does with its repartition and changelog topics.
    fn is_intermediate(&self, name: &str, declarations: &Declarations<'_>) -> bool {
        let traffic = &self.traffic;
        let Some((id, _)) = self.stored.topic(name) else {
            return false;
        };
        !declarations.pipelines.is_empty()
            && !declarations.names(name)
            && traffic.positions.keys().any(|(topic, _)| *topic == id)
            && traffic
                .writes
                .iter()
                .any(|write| write.topic == id && traffic.is_from_command(&write.origin))
    }

    /// Only `--check` sees what a consumer does with its records, and only a kill shows whether it
    /// does that before it commits.
    fn unchecked_consumers(
        &self,
        sinks: &[Consumption<'_>],
        declarations: &Declarations<'_>,
    ) -> Vec<Finding> {
        let (reason, fix) = match (declarations.has_check, declarations.has_kill) {
            (true, true) if self.faults.iter().any(|fault| fault.kind.is_kill()) => {
                return Vec::new();
            }
            (true, true) => (
                "it sent no request at which the kit could kill it",
                "write more input with --setup, or accept this with --allow unchecked",
            ),
            (true, false) => (
                "a commit before the result is stored shows only in a crash",
                "add --kill; if the command cannot be restarted, --allow unchecked accepts this",
            ),
            (false, _) => (
                "whether it processed each record was not checked",
                "verify its results with --check and --kill, or declare its output topic with \
                 --at-least-once or --exactly-once; if it checks itself, add --allow unchecked",
            ),
        };
        let consumers = sinks
            .iter()
            .filter_map(|input| Some((input.reader()?, input.name())));
        let subscriber = self
            .sessions()
            .find(|session| !session.subscriptions.is_empty());
        let subscriber =
            subscriber.map(|session| (&session.origin, &*session.subscriptions[0].filter));
        let findings = consumers.chain(subscriber).map(|(origin, name)| {
            Finding::new(
                Kind::Unchecked,
                origin,
                format!("consumed {name}; {reason}"),
                fix,
            )
            .with_records(name, Vec::new())
        });
        findings.collect()
    }
}

fn risky_setting(risk: Risk, origin: &Origin) -> Finding {
    let (message, fix) = match risk {
        Risk::AcksZero => ("produces with acks=0", advice::USE_ACKS_ALL),
        Risk::AcksOne => ("produces with acks=1", advice::USE_ACKS_ALL),
        Risk::NoIdempotence => ("produces without idempotence", advice::USE_IDEMPOTENCE),
        Risk::ReadUncommitted => (
            "fetches transactional records with read_uncommitted",
            advice::READ_COMMITTED,
        ),
        Risk::UnfencedCommit => (
            "commits offsets in a transaction without a group generation",
            advice::PASS_GROUP_METADATA,
        ),
        Risk::CleanSession => (
            "subscribes in a session that ends with its connection",
            advice::USE_PERSISTENT_SESSION,
        ),
        Risk::QosZero => ("publishes or subscribes with QoS 0", advice::USE_QOS_1),
    };
    Finding::new(Kind::RiskySetting, origin, message.to_owned(), fix)
}
