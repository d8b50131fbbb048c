//! No unclean election: a leader may lack committed records only if the topic allows it or faults
//! may have lost them, and the metadata must record it.

use highwater_metadata::state::MetadataState;
use highwater_types::LeaderEpoch;

use crate::exemption::Exemption;
use crate::history::Failure;
use crate::history::losses::ANY_OFFSET;
use crate::run::Run;

/// Checks every unclean election in the metadata against the topic's settings and the faults so
/// far, and records it in the history. The checkers tolerate only recorded losses.
///
/// # Errors
/// Neither the topic's settings nor a fault justifies an unclean election.
pub fn check(run: &Run, truth: &MetadataState) -> Result<(), Failure> {
    for partition in run.partitions() {
        let topic = truth.topic(&partition.topic_name());
        let state = topic.and_then(|topic| topic.partitions.get(partition.partition as usize));
        let Some(state) = state.filter(|state| state.unclean_epoch > LeaderEpoch(0)) else {
            continue;
        };
        if run.history.borrow().declared_unclean.get(&partition) == Some(&state.unclean_epoch.0) {
            continue;
        }
        let is_unverifiable = run.history.borrow().unverifiable.contains(&partition);
        let exemptions = &run.exemptions;
        if !run.excuses_cut_in_epoch(partition, ANY_OFFSET, state.unclean_epoch.0)
            && !exemptions.excuses(Exemption::UnverifiableLog, is_unverifiable)
        {
            return Err(Failure::safety(
                "no unclean election: a leader has all committed records unless the topic opts out",
                format!(
                    "{partition} had an unclean election in leader epoch {}",
                    state.unclean_epoch
                ),
            )
            .about(partition));
        }
        run.marks.add("workload.unclean-election");
        let mut history = run.history.borrow_mut();
        history
            .declared_unclean
            .insert(partition, state.unclean_epoch.0);
    }
    Ok(())
}
