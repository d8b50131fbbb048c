//! Topic durability: whether a topic exists matches its last acknowledged creation or deletion.

use crate::exemption::Exemption;
use crate::history::{Failure, Outcome, topic_name};
use crate::run::CheckInput;
use crate::workloads::log::history::{TopicChange, TopicRequest};

/// Checks the topics that were created and deleted during the run, and the plan's own topics.
pub fn check(evidence: &CheckInput<'_>) -> Result<(), Failure> {
    for (name, requests) in &evidence.history.log().topics {
        let exists = evidence.final_state.topics.contains(name);
        let explains = |request: &TopicRequest| (request.change == TopicChange::Create) == exists;
        let acked = requests
            .iter()
            .rposition(|request| request.outcome != Outcome::Unknown);
        let (earlier, latest) = requests.split_at(acked.unwrap_or(0));
        let is_late = |request: &TopicRequest| request.may_be_late && explains(request);
        if latest.iter().any(explains)
            || acked.is_none() && !exists
            || (evidence.exemptions).excuses(Exemption::LateRequest, earlier.iter().any(is_late))
        {
            continue;
        }
        let (is, last) = if exists {
            ("exists", "deletion")
        } else {
            ("does not exist", "creation")
        };
        let property = "topic durability: an acknowledged creation or deletion is never lost";
        return Err(match latest[0].outcome {
            Outcome::Acked(at) => {
                let seconds = at.as_secs_f64();
                let what =
                    format!("topic {name} {is}, but its {last} was acknowledged at {seconds:.3} s");
                Failure::safety(property, what).since(at)
            }
            Outcome::Unknown => Failure::safety(
                property,
                format!("topic {name} {is}, but was never created"),
            ),
        });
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
