//! Topic durability: whether a topic exists matches its last acknowledged creation or deletion.

use super::CheckInput;
use crate::history::{Failure, Outcome, TopicChange, topic_name};

/// Checks the topics that were created and deleted during the run, and the plan's own topics.
pub fn check(evidence: &CheckInput<'_>) -> Result<(), Failure> {
    for (name, changes) in &evidence.history.topics {
        let acked = changes
            .iter()
            .rposition(|(_, outcome)| *outcome != Outcome::Unknown);
        // A broker forwards the request to the controller, where it may arrive after the client
        // timed out.
        let may_be_late =
            |at: usize| evidence.plan.brokers > 1 && changes[at].1 == Outcome::Unknown;
        let last = acked.unwrap_or(0);
        let mut allowed: Vec<bool> = changes
            .iter()
            .enumerate()
            .filter(|(at, _)| *at >= last || may_be_late(*at))
            .map(|(_, (change, _))| *change == TopicChange::Create)
            .collect();
        if acked.is_none() {
            allowed.push(false);
        }
        let exists = evidence.final_state.topics.contains(name);
        if !allowed.contains(&exists) {
            let is = if exists { "exists" } else { "does not exist" };
            return Err(Failure::safety(
                "topic durability: an acknowledged creation or deletion is never lost",
                format!("topic {name} {is} after {changes:?}"),
            ));
        }
    }
    for (topic, _) in evidence.plan.all_topics() {
        let name = topic_name(topic);
        if !evidence.final_state.topics.contains(&name) {
            let what = format!("topic {name} does not exist");
            return Err(Failure::safety(
                "topic durability: a topic exists until it is deleted",
                what,
            ));
        }
    }
    Ok(())
}
