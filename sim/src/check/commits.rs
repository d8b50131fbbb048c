//! Offset commit durability: a group's committed offset is the last acknowledged commit or a later
//! one.

use super::CheckInput;
use crate::history::{Failure, Outcome};

/// Checks the final committed offset of every group and partition.
pub fn check(evidence: &CheckInput<'_>) -> Result<(), Failure> {
    for ((group, place), commits) in &evidence.history.commits {
        let acked = commits
            .iter()
            .rposition(|(_, outcome)| *outcome != Outcome::Unknown);
        // A request may be delayed by a network partition and arrive after its client timed out.
        let may_be_late =
            |at: usize| evidence.plan.brokers > 1 && commits[at].1 == Outcome::Unknown;
        let last = acked.unwrap_or(0);
        let mut allowed: Vec<i64> = commits
            .iter()
            .enumerate()
            .filter(|(at, _)| *at >= last || may_be_late(*at))
            .map(|(_, (offset, _))| *offset)
            .collect();
        if acked.is_none() {
            allowed.push(-1);
        }
        let found = evidence
            .final_state
            .commits
            .get(&(group.clone(), *place))
            .copied()
            .unwrap_or(-1);
        if !allowed.contains(&found) {
            return Err(Failure::safety(
                "offset commit durability: an acknowledged commit is never lost",
                format!("group {group}, {place}: {found}, allowed {allowed:?}"),
            ));
        }
    }
    Ok(())
}
