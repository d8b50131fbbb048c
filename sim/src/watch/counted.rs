//! Maximal ISR: a leader commits a record only once every member of the controller's ISR has it.
//! Source: KIP-497.

use highwater_metadata::{MetadataState, PartitionState};
use highwater_types::{BrokerId, TopicIdPartition};

use crate::cluster::id_of;
use crate::cluster::replica::{Replica, describe_partition};
use crate::history::Failure;

/// If `replica` is the leader, checks that its maximal ISR includes the ISR in the newest metadata.
///
/// # Errors
/// The leader does not wait for a member of the ISR.
pub fn check(truth: &MetadataState, replica: &Replica<'_>) -> Result<(), Failure> {
    let TopicIdPartition { topic, partition } = replica.key;
    let Some(led) = &replica.leader else {
        return Ok(());
    };
    let topic = truth.topic_by_id(topic);
    let state = topic.and_then(|topic| topic.partitions.get(partition as usize));
    let me = id_of(replica.node.number());
    // Only current leaders: `log/check/fenced.rs` covers what a deposed one commits.
    let is_current =
        |state: &&PartitionState| state.leader == Some(me) && state.leader_epoch == replica.epoch;
    let state = state.filter(is_current);
    let Some((state, member)) =
        state.and_then(|state| Some((state, left_out(&state.in_sync, &led.maximal_isr)?)))
    else {
        return Ok(());
    };
    Err(Failure::safety(
        "maximal ISR: the leader waits for every member of the ISR",
        format!(
            "{} on broker {me} in epoch {} does not wait for broker {member}, although the metadata has {}", replica.partition.name(), replica.epoch, describe_partition(state)
        ),
    ).about(replica))
}

/// Finds an ISR member that the leader does not wait for.
fn left_out(in_sync: &[BrokerId], counts: &[BrokerId]) -> Option<BrokerId> {
    let mut members = in_sync.iter().copied();
    members.find(|member| !counts.contains(member))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_maximal_isr_must_be_a_superset_of_the_isr() {
        let [one, two, three] = [1, 2, 3].map(BrokerId);
        assert_eq!(left_out(&[one, two], &[one, two, three]), None);
        assert_eq!(left_out(&[one, two, three], &[one, three]), Some(two));
    }
}
