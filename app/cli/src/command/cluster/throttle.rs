//! The replication throttle of `highwater cluster reassign --throttle`.

use highwater_client::kafka::{Client, ClientError, ConfigResource, Topic, TopicLookup};

use super::super::failure::Failure;
use super::super::wait::{Polled, wait_for};
use super::PartitionChange;
use crate::units::ByteRate;

const RATES: [&str; 2] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
];
const REPLICAS: [&str; 2] = [
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
];

/// Limits the copying for `changes` of `topic` to `rate` on each broker, in each direction.
pub(super) fn set(
    client: &mut Client,
    topic: &Topic,
    changes: &[PartitionChange],
    rate: ByteRate,
) -> Result<(), Failure> {
    let (mut leaders, mut followers) = (Vec::new(), Vec::new());
    for change in changes {
        let isr = &topic.partition(change.partition)?.isr;
        let replica = |broker| format!("{}:{broker}", change.partition);
        leaders.extend(isr.iter().map(replica));
        let copying = change.after.iter().filter(|broker| !isr.contains(broker));
        followers.extend(copying.map(replica));
    }
    let rates = RATES.map(|key| (key.to_owned(), Some(rate.0.to_string())));
    let lists = REPLICAS.iter().zip([leaders, followers]);
    let lists = lists.map(|(key, list)| (key.to_string(), Some(list.join(","))));
    let lists = Vec::from_iter(lists);
    Ok(client.across_failover(|client| {
        client.alter_configs(ConfigResource::AllBrokers, &rates)?;
        client.alter_configs(ConfigResource::Topic(&topic.name), &lists)
    })?)
}

/// Removes the throttle of `topic`. The rates stay while other reassignments may rely on them.
pub(super) fn remove(client: &mut Client, topic: &str) -> Result<(), ClientError> {
    let deleted = |keys: [&str; 2]| keys.map(|key| (key.to_owned(), None));
    wait_for(client, |client| {
        match client.alter_configs(ConfigResource::Topic(topic), &deleted(REPLICAS)) {
            Err(error) if error.is_unknown_topic() => {}
            altered => altered?,
        }
        if client.reassignments()?.is_empty() {
            client.alter_configs(ConfigResource::AllBrokers, &deleted(RATES))?;
        }
        Ok(Polled::Ended(()))
    })
}
