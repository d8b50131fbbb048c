//! The list of all groups with their lag, in at most four requests per broker.

use std::collections::BTreeMap;

use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{GroupId, ListGroupsRequest, OffsetFetchRequest};
use serde::Serialize;

use super::coordinator::Coordinator;
use super::{Client, ClientError, GroupType, OffsetSpec};

const LIST_GROUPS_MAX: i16 = 5;
/// The first version that batches groups (KIP-709).
const OFFSET_FETCH_BATCHED: i16 = 8;

/// An offset for each topic and partition.
type Offsets = BTreeMap<(String, i32), i64>;

/// The groups of a cluster.
pub struct GroupList {
    /// The groups, sorted by name.
    pub groups: Vec<Group>,
    /// The brokers whose groups are missing, each with the reason.
    pub failures: Vec<(i32, ClientError)>,
}

/// One group.
#[derive(Serialize)]
pub struct Group {
    /// The group id.
    pub name: String,
    /// `classic`, `consumer` or `share`; empty if the broker is too old to report it.
    #[serde(rename = "type")]
    pub group_type: String,
    /// The group state; empty if the broker is too old to report it.
    pub state: String,
    /// The protocol type; `consumer` for consumer groups.
    pub protocol: String,
    /// The committed offsets in the topics that the user may describe; `None` if unavailable.
    /// For a share group, the start offsets.
    #[serde(skip)]
    pub committed: Option<Offsets>,
    /// The number of offsets between the committed offsets and the ends. `None` if there is no
    /// committed offset, if an end is unknown, or if a committed offset is past its end.
    /// For a share group, the sum of [`super::ShareOffsets::lags`].
    pub lag: Option<i64>,
}

impl Client {
    /// Lists the groups of all brokers that respond.
    ///
    /// # Errors
    /// If no broker lists its groups. See [`ClientError`].
    pub fn groups(&mut self) -> Result<GroupList, ClientError> {
        let mut cluster = self.cluster()?;
        let (mut groups, mut failures) = (Vec::new(), Vec::new());
        for (broker, addr) in &cluster.brokers {
            match self.groups_of(*broker, addr) {
                Ok(listed) => groups.extend(listed),
                Err(error) => failures.push((*broker, error)),
            }
        }
        if failures.len() == cluster.brokers.len()
            && let Some((_, error)) = failures.pop()
        {
            return Err(error);
        }
        // Do not wait for the same broker twice.
        for (broker, _) in failures.iter().filter(|(_, error)| !error.is_rejection()) {
            cluster.brokers.remove(broker);
        }
        let commits = |group: &Group| group.group_type != GroupType::Share.name();
        let committed = groups
            .iter()
            .filter(|it| commits(it))
            .filter_map(|group| group.committed.as_ref());
        let partitions = committed.flat_map(Offsets::keys);
        let partitions = partitions.map(|(topic, index)| (topic.as_str(), *index));
        // The ends are read after the committed offsets, so that no lag is negative.
        let ends = self.offsets_of_topics(&cluster, &partitions.collect(), OffsetSpec::End);
        for group in groups.iter_mut().filter(|it| commits(it)) {
            group.lag = group.committed.as_ref().and_then(|it| lag(it, &ends));
        }
        groups.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(GroupList { groups, failures })
    }

    /// The groups that one broker coordinates. Only share groups have their lag.
    fn groups_of(&mut self, broker: i32, addr: &str) -> Result<Vec<Group>, ClientError> {
        let coordinator = Coordinator {
            subject: "some groups".to_owned(),
            broker,
            addr: addr.to_owned(),
        };
        let request = ListGroupsRequest::default();
        let response = self.call_coordinator(&coordinator, &request, LIST_GROUPS_MAX)?;
        ClientError::check("list the groups", response.error_code, None)?;
        let ids = |is_share: bool| {
            let groups = response.groups.iter();
            let groups =
                groups.filter(|it| (*it.group_type == *GroupType::Share.name()) == is_share);
            groups.map(|it| it.group_id.clone()).collect()
        };
        let mut committed = self.committed_offsets(addr, ids(false));
        let mut lags = BTreeMap::new();
        for (id, offsets) in self.share_offsets_of_all(&coordinator, ids(true)) {
            lags.insert(id.clone(), offsets.lag());
            committed.insert(id, offsets.starts);
        }
        let groups = response.groups.into_iter().map(|group| Group {
            name: group.group_id.to_string(),
            group_type: group.group_type.to_string(),
            state: group.group_state.to_string(),
            protocol: group.protocol_type.to_string(),
            committed: committed.remove(&group.group_id),
            lag: lags.remove(&group.group_id).flatten(),
        });
        Ok(groups.collect())
    }

    /// The committed offsets of those of `groups` for which the broker at `addr` returns them.
    fn committed_offsets(
        &mut self,
        addr: &str,
        groups: Vec<GroupId>,
    ) -> BTreeMap<GroupId, Offsets> {
        let mut all = BTreeMap::new();
        if groups.is_empty() {
            return all;
        }
        let group = |id| {
            OffsetFetchRequestGroup::default()
                .with_group_id(id)
                .with_topics(None)
        };
        let request =
            OffsetFetchRequest::default().with_groups(groups.into_iter().map(group).collect());
        let response = self.call_at(addr, &request, OFFSET_FETCH_BATCHED);
        for group in response.unwrap_or_default().groups {
            let mut is_complete = group.error_code == 0;
            let mut offsets = Offsets::new();
            for topic in &group.topics {
                is_complete &= topic.partitions.iter().all(|it| it.error_code == 0);
                for found in topic
                    .partitions
                    .iter()
                    .filter(|it| it.committed_offset >= 0)
                {
                    let key = (topic.name.to_string(), found.partition_index);
                    offsets.insert(key, found.committed_offset);
                }
            }
            if is_complete {
                all.insert(group.group_id, offsets);
            }
        }
        all
    }
}

/// See [`Group::lag`].
fn lag(committed: &Offsets, ends: &Offsets) -> Option<i64> {
    let of_one = |(key, offset)| Some(ends.get(key)? - offset).filter(|lag| *lag >= 0);
    let sum: Option<i64> = committed.iter().map(of_one).sum();
    sum.filter(|_| !committed.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_unknown_unless_that_of_every_partition_is_known() {
        let offsets = |list: &[i64]| -> Offsets {
            let keys = (0..).map(|index| ("t".to_owned(), index));
            keys.zip(list.iter().copied()).collect()
        };
        let ends = offsets(&[10, 20]);
        assert_eq!(lag(&offsets(&[7, 15]), &ends), Some(8));
        for committed in [&[][..], &[7, 21], &[7, 15, 0]] {
            assert_eq!(lag(&offsets(committed), &ends), None, "{committed:?}");
        }
    }
}
