//! Checks the user's declaration that each record of one topic gives one record in another.

mod behind;
mod comparison;
mod order;
mod surplus;

use std::str::FromStr;

use highwater_timeline::Actor;
use highwater_types::TopicId;

use super::Evidence;
use super::backlog::{Backlog, Patience};
use super::consumption::Consumption;
use crate::matching::Matching;
use crate::run::finding::{Finding, counted};
use comparison::Comparison;

pub(in crate::run) struct Pipeline<'a> {
    pub route: &'a Route,
    pub guarantee: Guarantee,
}

#[derive(Clone)]
pub(in crate::run) struct Route {
    pub input: String,
    pub output: String,
    group: Option<String>,
}

#[derive(Clone, Copy, PartialEq)]
pub(in crate::run) enum Guarantee {
    AtLeastOnce,
    ExactlyOnce,
}

impl FromStr for Route {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.splitn(3, ':').map(str::to_owned);
        let (input, output) = parts
            .next()
            .zip(parts.next())
            .ok_or("expected INPUT:OUTPUT[:GROUP]")?;
        if input == output {
            return Err("the input and the output must be different topics");
        }
        Ok(Self {
            input,
            output,
            group: parts.next(),
        })
    }
}

impl Pipeline<'_> {
    /// # Errors
    /// Says why the evidence does not allow a verdict.
    pub fn check(&self, evidence: &Evidence) -> Result<Vec<Finding>, String> {
        let comparison = self.compare(evidence)?;
        let input = &comparison.input;
        if input.reader().is_none() && !input.has_offsets() {
            return Err(format!(
                "the command never read {} with a Kafka consumer; check the name, or use --check for an MQTT subscriber",
                input.name()
            ));
        }
        if evidence.traffic.matching != Matching::Count && comparison.has_no_match() {
            return Err(format!(
                "--match pairs no record of {} with one of {}; name what they have in common",
                self.route.output, self.route.input
            ));
        }
        let early = order::committed_early(&comparison);
        let skipped = comparison.skipped(early.as_ref());
        let mut findings = Vec::from_iter(early.into_iter().chain(skipped));
        if self.guarantee == Guarantee::ExactlyOnce {
            findings.extend(surplus::check(&comparison));
        }
        findings.extend(comparison.unprocessed());
        if findings.is_empty() {
            findings.extend(comparison.ambiguous());
        }
        findings.extend(behind::commit_behind(&comparison));
        if let Some(group) = input.group {
            for finding in &mut findings {
                finding.subject.merge(Actor::Group(group.to_owned()).into());
            }
        }
        Ok(findings)
    }

    /// The work that the command has left.
    pub(super) fn backlog(&self, evidence: &Evidence) -> Option<Backlog> {
        // Without an input, or with several groups, waiting would not lead to a verdict.
        let input = self.input(evidence).ok()?;
        let count = input.remaining().len();
        let comparison = self.compare(evidence).ok().filter(Comparison::is_complete);
        let (verb, patience) = match &comparison {
            _ if count == 0 => return None,
            Some(comparison) if behind::has_committed_short(comparison) => return None,
            Some(_) if input.lags().is_empty() && input.commits().next().is_some() => return None,
            Some(_) => ("commit", Patience::Commit),
            None => ("process and commit", Patience::Recovery),
        };
        let records = counted(count, "record");
        Some(Backlog::new(
            format!("to {verb} {records} of {}", input.name()),
            patience,
        ))
    }

    fn compare<'a>(&self, evidence: &'a Evidence) -> Result<Comparison<'a>, String> {
        let input = self.input(evidence)?;
        if evidence.stored.topic(&self.route.output).is_none()
            && input.remaining().is_empty()
            && evidence.traffic.fetches.is_empty()
        {
            // Nothing has created the output topic, because the consumer has jumped over its input.
            return Ok(Comparison::new(input, None, &self.route.output));
        }
        Ok(Comparison::new(
            input,
            Some(topic(evidence, &self.route.output)?),
            &self.route.output,
        ))
    }

    fn input<'a>(&self, evidence: &'a Evidence) -> Result<Consumption<'a>, String> {
        let Route {
            input,
            output,
            group,
        } = self.route;
        let id = topic(evidence, input)?;
        if evidence.stored.topics[&id].records().next().is_none() {
            return Err(format!("{input} has no records; write input with --setup"));
        }
        let mut groups = evidence
            .stored
            .offsets
            .iter()
            .filter(|(name, offsets)| match group {
                Some(group) => group == *name,
                None => offsets.iter().any(|offset| offset.topic == *input),
            });
        match (groups.next(), groups.next(), group) {
            (Some(_), Some(_), _) => Err(format!(
                "several groups consume {input}; name one, as in {input}:{output}:GROUP, and keep its id across restarts"
            )),
            (None, _, Some(group)) if Consumption::new(evidence, id, None).has_offsets() => Err(
                format!("no client is in the group {group:?}; check its name"),
            ),
            (only, ..) => Ok(Consumption::new(
                evidence,
                id,
                only.map(|(name, _)| name.as_str()),
            )),
        }
    }
}

fn topic(evidence: &Evidence, name: &str) -> Result<TopicId, String> {
    match evidence.stored.topic(name) {
        Some((id, topic)) if topic.is_complete() => Ok(id),
        Some(_) => Err(format!(
            "records of {name} were deleted or compacted, so they cannot be counted; use --check"
        )),
        None => Err(missing_topic(name)),
    }
}

pub(in crate::run) fn missing_topic(name: &str) -> String {
    format!("the topic {name} does not exist; check the name, or create it with --topic {name}")
}
