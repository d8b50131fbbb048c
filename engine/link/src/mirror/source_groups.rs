//! Reads the source's groups: the committed offsets of consumer groups, and the start offsets of share groups.

mod share;
mod share_state;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use highwater_kafka_client::{Client, ClientError, Cluster, Connection};
use highwater_protocol_peer::PEER_FRAME_BYTES_MAX;
use highwater_runtime::Gauge;
use highwater_types::{Offset, TopicIdPartition};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    DescribeGroupsRequest, FindCoordinatorRequest, ListGroupsRequest, OffsetFetchRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::mirrored_topics::MirroredTopics;
use super::source::{NAMES_PER_REQUEST, OMITTED, call, error_text, wire};
use crate::remote::RemoteView;

/// The memory of a group and of an offset besides their strings, with their copies in requests.
const GROUP_BYTES: usize = 512;
const OFFSET_BYTES: usize = 128;
/// What a read may always hold, however little the buffers of the links have left.
const READ_BYTES_MIN: usize = 4 << 20;
/// The protocol types of groups that commit offsets. It is empty without group management.
const CONSUMER_PROTOCOLS: [&str; 3] = ["", "consumer", "streams"];

/// Which groups to read, and how.
pub(super) struct GroupQuery<'a> {
    /// Selects among the groups that the brokers list.
    pub(super) selects: &'a dyn Fn(&str) -> bool,
    /// Groups to read even if they are not listed, which may be for lack of a right or a coordinator.
    pub(super) named: BTreeSet<String>,
    /// Whether to find out about open transactions and members. Without it, an offset is that of the
    /// last transaction that has committed.
    pub(super) is_final: bool,
}

/// One group at the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SourceGroup {
    /// The offsets in mirrored partitions, each with its metadata string.
    pub(super) offsets: BTreeMap<TopicIdPartition, (Offset, String)>,
    pub(super) has_other_offsets: bool,
    /// `None` if no broker has told.
    pub(super) has_members: Option<bool>,
    pub(super) is_share: bool,
}

/// Why the offsets of a group are not known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum GroupFault {
    #[error(
        "the source denies access to the group. Grant the link's user DESCRIBE on it, or exclude it in \
         --groups"
    )]
    Denied,
    #[error(
        "it is neither a consumer group nor a share group, so it has no offsets that can be copied"
    )]
    NotConsumerGroup,
    #[error("a transaction that commits its offsets is open at the source. Stop the application")]
    Unstable,
    #[error(
        "its offsets do not fit into the memory for links. Raise memory.limit, or narrow --groups"
    )]
    NoMemory,
    #[error("its offsets cannot be read: {0}")]
    Unavailable(String),
}

/// The result of a [`GroupQuery`].
pub(super) struct SourceGroups {
    pub(super) groups: BTreeMap<String, Result<SourceGroup, GroupFault>>,
    /// Why some groups may be absent.
    pub(super) failure: Option<String>,
    memory: ReadMemory,
}

/// Counts what one read keeps, until it is dropped.
struct ReadMemory {
    gauge: Gauge,
    used: Cell<usize>,
    limit: usize,
}

/// What a coordinator's list says about a group; the default if it is not listed.
#[derive(Clone, Copy, Debug, Default)]
struct Listing {
    has_members: Option<bool>,
    is_share: Option<bool>,
}

/// A group's coordinator.
type Location = Result<(i32, Listing), GroupFault>;

impl SourceGroups {
    pub(super) async fn read(
        view: &RemoteView,
        mirrored: &MirroredTopics,
        query: &GroupQuery<'_>,
        gauge: &Gauge,
    ) -> Self {
        let limit = gauge.account().buffer_limit(gauge.kind());
        let mut read = Self {
            groups: BTreeMap::new(),
            failure: None,
            memory: ReadMemory {
                gauge: gauge.clone(),
                used: Cell::new(0),
                limit: limit.clamp(READ_BYTES_MIN, PEER_FRAME_BYTES_MAX),
            },
        };
        let mut locations = read.list(view, query).await;
        let unlisted = Vec::from_iter(
            query
                .named
                .iter()
                .filter(|name| !locations.contains_key(*name)),
        );
        for names in unlisted.chunks(NAMES_PER_REQUEST) {
            let found = join_all(names.iter().map(|name| find(&view.client, name))).await;
            locations.extend(names.iter().map(|name| (*name).clone()).zip(found));
        }
        let mut coordinators = BTreeMap::<i32, Vec<(String, Listing)>>::new();
        for (name, location) in locations {
            match location {
                Ok((broker, listing)) => coordinators
                    .entry(broker)
                    .or_default()
                    .push((name, listing)),
                Err(fault) => drop(read.groups.insert(name, Err(fault))),
            }
        }
        let reader = OffsetReader {
            client: &view.client,
            cluster: &view.cluster,
            mirrored,
            is_final: query.is_final,
            memory: &read.memory,
        };
        let calls = (coordinators.iter()).map(|(broker, groups)| reader.read_all(*broker, groups));
        let fetched = join_all(calls).await;
        read.groups.extend(fetched.into_iter().flatten());
        read
    }

    /// The selected groups that the brokers list. Those of a type without offsets appear only if named.
    async fn list(
        &mut self,
        view: &RemoteView,
        query: &GroupQuery<'_>,
    ) -> BTreeMap<String, Location> {
        let (request, brokers) = (ListGroupsRequest::default(), view.cluster.brokers.keys());
        let calls = brokers
            .clone()
            .map(|broker| call(&view.client, *broker, &request, 0..=5));
        let mut locations = BTreeMap::new();
        for (broker, response) in brokers.zip(join_all(calls).await) {
            let mut fail = |why: String| {
                self.failure = Some(format!("broker {broker} does not list its groups: {why}"))
            };
            let listed = match response {
                Ok(response) if response.error_code == 0 => response.groups,
                Ok(response) => {
                    fail(error_text(response.error_code));
                    continue;
                }
                Err(error) => {
                    fail(error.to_string());
                    continue;
                }
            };
            for group in listed {
                let name = group.group_id.as_str();
                let is_share = group.group_type.eq_ignore_ascii_case("share");
                let is_consumer =
                    is_share || CONSUMER_PROTOCOLS.contains(&group.protocol_type.as_str());
                let is_valid = (1..=i16::MAX as usize).contains(&name.len());
                if !is_valid
                    || !(query.selects)(name)
                    || !is_consumer && !query.named.contains(name)
                {
                    continue;
                }
                if !self.memory.take(GROUP_BYTES + 3 * name.len()) {
                    fail(GroupFault::NoMemory.to_string());
                    break;
                }
                let location = if locations.contains_key(name) {
                    Err(GroupFault::Unavailable(
                        "two brokers coordinate it".to_owned(),
                    ))
                } else if is_consumer {
                    let listing = Listing {
                        has_members: has_members(&group.group_state),
                        is_share: Some(is_share),
                    };
                    Ok((*broker, listing))
                } else {
                    Err(GroupFault::NotConsumerGroup)
                };
                locations.insert(name.to_owned(), location);
            }
        }
        locations
    }
}

/// `None` for the empty state of ListGroups before version 4.
fn has_members(state: &str) -> Option<bool> {
    let is_idle = ["Empty", "Dead"]
        .iter()
        .any(|idle| state.eq_ignore_ascii_case(idle));
    (!state.is_empty()).then_some(!is_idle)
}

async fn find(client: &Client, name: &str) -> Location {
    let request = FindCoordinatorRequest::default().with_key(wire(name));
    let response = client.any_connection().await?.call(&request, 0..=3).await?;
    GroupFault::check(response.error_code)?;
    Ok((response.node_id.0, Listing::default()))
}

/// Fetches offsets from coordinators.
struct OffsetReader<'a> {
    client: &'a Client,
    cluster: &'a Cluster,
    mirrored: &'a MirroredTopics,
    is_final: bool,
    memory: &'a ReadMemory,
}

/// One partition in an OffsetFetch response of any version: topic, index, offset, metadata, error code.
type Entry<'a> = (&'a str, i32, i64, &'a Option<StrBytes>, i16);

/// The entries in the `topics` of a response, whose types differ between the versions.
macro_rules! entries {
    ($topics:expr) => {
        $topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |entry| {
                (
                    topic.name.as_str(),
                    entry.partition_index,
                    entry.committed_offset,
                    &entry.metadata,
                    entry.error_code,
                )
            })
        })
    };
}

impl OffsetReader<'_> {
    async fn read_all(
        &self,
        broker: i32,
        groups: &[(String, Listing)],
    ) -> Vec<(String, Result<SourceGroup, GroupFault>)> {
        let (connection, mut all) = (self.client.connection(broker).await, Vec::new());
        for groups in groups.chunks(NAMES_PER_REQUEST) {
            let read = match &connection {
                Ok(connection) => self.read(connection, groups).await,
                Err(error) => Err(error.clone()),
            };
            let read = read.unwrap_or_else(|error| vec![Err(error.into()); groups.len()]);
            all.extend(groups.iter().map(|(name, _)| name.clone()).zip(read));
        }
        all
    }

    /// One result for each of `groups`.
    async fn read(
        &self,
        connection: &Connection,
        groups: &[(String, Listing)],
    ) -> Result<Vec<Result<SourceGroup, GroupFault>>, ClientError> {
        let names = Vec::from_iter(groups.iter().map(|(name, _)| &**name));
        let mut read = self.fetch(connection, &names).await?;
        self.read_share_groups(connection, groups, &mut read)
            .await?;
        if self.is_final {
            Box::pin(self.pass_acknowledged(connection, &names, &mut read)).await;
        }
        let unknown = groups
            .iter()
            .filter(|(_, listed)| self.is_final && listed.has_members.is_none());
        let request = DescribeGroupsRequest::default()
            .with_groups(unknown.map(|(name, _)| wire(name)).collect());
        let described = if request.groups.is_empty() {
            Vec::new()
        } else {
            connection.call(&request, 0..=5).await?.groups
        };
        for ((name, listed), group) in groups.iter().zip(&mut read) {
            let Ok(group) = group else { continue };
            // DescribeGroups also calls a KIP-848 group dead, which is wrong if it has offsets.
            let described = described.iter().find(|found| {
                found.group_id.as_str() == name
                    && found.error_code == 0
                    && (found.group_state.as_str() != "Dead" || group.offsets.is_empty())
            });
            group.has_members =
                (listed.has_members).or_else(|| has_members(&described?.group_state));
        }
        Ok(read)
    }

    async fn fetch(
        &self,
        connection: &Connection,
        names: &[&str],
    ) -> Result<Vec<Result<SourceGroup, GroupFault>>, ClientError> {
        // Version 7 knows about open transactions (KIP-447), and 8 has several groups (KIP-709).
        let version = connection.version::<OffsetFetchRequest>(2..=9)?;
        let request =
            OffsetFetchRequest::default().with_require_stable(self.is_final && version >= 7);
        if version < 8 {
            let calls = names.iter().map(|name| {
                let request = request.clone().with_group_id(wire(name)).with_topics(None);
                connection.call(&request, version..=version)
            });
            let responses = join_all(calls).await.into_iter();
            let group = |response: Result<_, ClientError>| {
                let response: kafka_protocol::messages::OffsetFetchResponse = response?;
                self.group(response.error_code, entries!(response.topics))
            };
            return Ok(responses.map(group).collect());
        }
        let groups = names.iter().map(|name| {
            OffsetFetchRequestGroup::default()
                .with_group_id(wire(name))
                .with_topics(None)
        });
        let request = request.with_groups(groups.collect());
        let response = connection.call(&request, version..=version).await?;
        let group = |name: &&str| {
            let found = response
                .groups
                .iter()
                .find(|group| group.group_id.as_str() == *name);
            let found = found.ok_or_else(|| GroupFault::Unavailable(OMITTED.to_owned()))?;
            self.group(found.error_code, entries!(found.topics))
        };
        Ok(names.iter().map(group).collect())
    }

    fn group<'a>(
        &self,
        code: i16,
        entries: impl Iterator<Item = Entry<'a>>,
    ) -> Result<SourceGroup, GroupFault> {
        let mut group = SourceGroup::default();
        if code == ResponseError::GroupIdNotFound.code() {
            return Ok(group);
        }
        GroupFault::check(code)?;
        for (topic, index, offset, metadata, code) in entries {
            let Some(key) = self.mirrored.key(topic, index) else {
                group.has_other_offsets |= self.mirrored.get(topic).is_none();
                continue;
            };
            GroupFault::check(code)?;
            let metadata = metadata.as_ref().map_or("", StrBytes::as_str);
            if let Some(offset) = Offset::from_wire(offset) {
                if !self.memory.take(OFFSET_BYTES + 2 * metadata.len()) {
                    return Err(GroupFault::NoMemory);
                }
                group.offsets.insert(key, (offset, metadata.to_owned()));
            }
        }
        Ok(group)
    }
}

impl GroupFault {
    fn check(code: i16) -> Result<(), Self> {
        match ResponseError::try_from_code(code) {
            None => Ok(()),
            Some(ResponseError::GroupAuthorizationFailed) => Err(Self::Denied),
            Some(ResponseError::UnstableOffsetCommit) => Err(Self::Unstable),
            Some(_) => Err(Self::Unavailable(error_text(code))),
        }
    }
}

impl From<ClientError> for GroupFault {
    fn from(error: ClientError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl ReadMemory {
    fn take(&self, bytes: usize) -> bool {
        let fits = bytes <= self.limit - self.used.get();
        if fits {
            self.used.set(self.used.get() + bytes);
            self.gauge.add(bytes);
        }
        fits
    }
}

impl Drop for ReadMemory {
    fn drop(&mut self) {
        self.gauge.sub(self.used.get());
    }
}
