//! Offset commit durability: a group's committed offset is the last acknowledged commit or a later
//! one.

use highwater_timeline::Actor;

use crate::exemption::Exemption;
use crate::history::{Failure, Outcome};
use crate::run::CheckInput;

/// Checks the final committed offset of every group and partition.
pub fn check(evidence: &CheckInput<'_>) -> Result<(), Failure> {
    for ((group, place), commits) in &evidence.history.groups().commits {
        let acked = commits
            .iter()
            .rposition(|(_, outcome)| *outcome != Outcome::Unknown);
        let latest = &commits[acked.unwrap_or(0)..];
        let mut allowed: Vec<i64> = latest.iter().map(|(offset, _)| *offset).collect();
        if acked.is_none() {
            allowed.push(-1);
        }
        let found = evidence
            .history
            .groups()
            .final_commits
            .get(&(group.clone(), *place))
            .copied()
            .unwrap_or(-1);
        let is_late = evidence.history.groups().late_commits.contains(&found)
            && commits.iter().any(|(offset, _)| *offset == found);
        if !allowed.contains(&found)
            && !evidence.exemptions.excuses(Exemption::LateRequest, is_late)
        {
            return Err(Failure::safety(
                "offset commit durability: an acknowledged commit is never lost",
                format!(
                    "group {group} has offset {found} for {place}, instead of one of {allowed:?}"
                ),
            )
            .about(Actor::Group(group.to_owned()))
            .about(*place));
        }
    }
    Ok(())
}
