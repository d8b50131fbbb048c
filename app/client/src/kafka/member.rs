//! The requests of a member of a classic consumer group that subscribes to one topic.
//!
//! Each method makes one attempt. After an error for which [`ClientError::needs_rejoin`] holds, the
//! caller joins again. After a transient one it repeats the call, which looks up the coordinator
//! again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_protocol_kafka::message::protocol::{Request, StrBytes};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    GroupId, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    OffsetFetchRequest, SyncGroupRequest, TopicName,
};
use uuid::Uuid;

use super::assignor::Assignor;
use super::cluster::{METADATA_MAX, topic_request};
use super::coordinator::CoordinatorKey;
use super::groups::{OFFSET_COMMIT_MAX, OFFSET_FETCH_MAX, commit_request};
use super::{Client, ClientError, Right, Topic, TopicLookup, consumer_protocol};

const JOIN_GROUP_MAX: i16 = 7;
const SYNC_GROUP_MAX: i16 = 4;
const HEARTBEAT_MAX: i16 = 4;
const LEAVE_GROUP_MAX: i16 = 4;

/// `session.timeout.ms`, at Kafka's default.
const SESSION_TIMEOUT_MS: i32 = 45_000;
/// How long the coordinator waits for this member to rejoin.
const REBALANCE_TIMEOUT_MS: i32 = 60_000;
/// The coordinator holds JoinGroup for up to the longest rebalance timeout of any member, which is
/// 5 minutes by default.
const JOIN_LIMIT: Duration = Duration::from_secs(305);
/// The timeout of the other requests: short enough to find a new coordinator within the session.
const RESPONSE_LIMIT: Duration = Duration::from_secs(10);

/// A member of a consumer group.
pub struct Member {
    client: Client,
    group: String,
    topic: String,
    topic_id: Uuid,
    /// The coordinator's address; `None` after a failure.
    coordinator: Option<String>,
    /// Empty until the coordinator assigns one, and after it has expired.
    id: StrBytes,
    generation: i32,
    /// If this member is the leader: the topics of all members, and their partition counts.
    assigned_topics: Option<(BTreeSet<String>, BTreeMap<String, usize>)>,
}

impl Member {
    /// Creates a member that has not joined. It uses connections of its own, to the cluster of
    /// `client`.
    #[must_use]
    pub fn new(client: &Client, group: &str, topic: &Topic) -> Self {
        Self {
            client: client.sibling(),
            group: group.to_owned(),
            topic: topic.name.clone(),
            topic_id: topic.id,
            coordinator: None,
            id: StrBytes::default(),
            generation: -1,
            assigned_topics: None,
        }
    }

    /// The member id.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Takes part in a rebalance, and returns the assigned partitions of the topic.
    ///
    /// # Errors
    /// [`ClientError::TimedOut`] once `is_cancelled`. Others: see the module.
    pub fn join(&mut self, is_cancelled: &dyn Fn() -> bool) -> Result<Vec<i32>, ClientError> {
        self.assigned_topics = None;
        let protocol = |assignor: Assignor| {
            JoinGroupRequestProtocol::default()
                .with_name(StrBytes::from_static_str(assignor.name()))
                .with_metadata(consumer_protocol::encode_subscription(&self.topic))
        };
        let request = JoinGroupRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.id.clone())
            .with_session_timeout_ms(SESSION_TIMEOUT_MS)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_protocol_type(StrBytes::from_static_str("consumer"))
            .with_protocols(Assignor::ALL.map(protocol).to_vec());
        let joined = self.call_within(&request, JOIN_GROUP_MAX, JOIN_LIMIT, is_cancelled)?;
        if [0, ResponseError::MemberIdRequired.code()].contains(&joined.error_code) {
            self.id = joined.member_id.clone();
        }
        self.check("join", joined.error_code)?;
        self.generation = joined.generation_id;
        let assignments = if joined.leader == self.id {
            self.assign(joined)?
        } else {
            Vec::new()
        };
        let request = SyncGroupRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.id.clone())
            .with_generation_id(self.generation)
            .with_assignments(assignments);
        let synced = self.call_within(&request, SYNC_GROUP_MAX, JOIN_LIMIT, is_cancelled)?;
        self.check("join", synced.error_code)?;
        let assigned = consumer_protocol::decode_assignment(&synced.assignment);
        let assigned = assigned.ok_or_else(|| self.malformed("an invalid assignment"))?;
        let own = assigned
            .into_iter()
            .filter(|(topic, _)| *topic == self.topic);
        Ok(own.map(|(_, partition)| partition).collect())
    }

    /// Keeps the session alive.
    ///
    /// # Errors
    /// See the module.
    pub fn heartbeat(&mut self) -> Result<(), ClientError> {
        let request = HeartbeatRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.id.clone())
            .with_generation_id(self.generation);
        let response = self.call(&request, HEARTBEAT_MAX)?;
        self.check("send a heartbeat to", response.error_code)
    }

    /// Whether this member is the leader, and topics or partitions have been created or deleted
    /// since it assigned them. No other member starts a rebalance for that.
    ///
    /// # Errors
    /// See the module.
    pub fn is_assignment_stale(&mut self) -> Result<bool, ClientError> {
        match &self.assigned_topics {
            Some((topics, counts)) => Ok(partition_counts(&mut self.client, topics)? != *counts),
            None => Ok(false),
        }
    }

    /// The committed offsets of those of `partitions` that have one.
    ///
    /// # Errors
    /// See the module. An offset that is pending in a transaction is a transient error (KIP-447).
    pub fn committed(&mut self, partitions: &[i32]) -> Result<BTreeMap<i32, i64>, ClientError> {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(TopicName(StrBytes::from_string(self.topic.clone())))
            .with_partition_indexes(partitions.to_vec());
        let request = OffsetFetchRequest::default()
            .with_group_id(self.group_id())
            .with_require_stable(true)
            .with_topics(Some(vec![topic]));
        let response = self.call(&request, OFFSET_FETCH_MAX)?;
        self.check("read the offsets of", response.error_code)?;
        let mut offsets = BTreeMap::new();
        for found in response.topics.iter().flat_map(|topic| &topic.partitions) {
            self.check("read the offsets of", found.error_code)?;
            if found.committed_offset >= 0 {
                offsets.insert(found.partition_index, found.committed_offset);
            }
        }
        Ok(offsets)
    }

    /// Commits `offsets`, by partition.
    ///
    /// # Errors
    /// [`ClientError::TopicRecreated`]: the group skips no record of the new topic. Others: see the
    /// module.
    pub fn commit(&mut self, offsets: &BTreeMap<i32, i64>) -> Result<(), ClientError> {
        // OffsetCommit has only the topic's name, so the id is checked before and after it.
        self.check_topic_id()?;
        self.send_commit(offsets)?;
        let checked = self.check_topic_id();
        if matches!(checked, Err(ClientError::TopicRecreated(_))) {
            self.send_commit(&offsets.keys().map(|index| (*index, 0)).collect())?;
        }
        checked
    }

    /// Asks the coordinator, because its metadata decides to which topic a commit applies.
    fn check_topic_id(&mut self) -> Result<(), ClientError> {
        let response = self.call(&topic_request(&self.topic, false), METADATA_MAX)?;
        let (_, topic) = self.client.read_topic(&response, &self.topic)?;
        topic.check_id(self.topic_id)
    }

    fn send_commit(&mut self, offsets: &BTreeMap<i32, i64>) -> Result<(), ClientError> {
        let request = commit_request(&self.group, &self.topic, offsets)
            .with_member_id(self.id.clone())
            .with_generation_id_or_member_epoch(self.generation);
        let response = self.call(&request, OFFSET_COMMIT_MAX)?;
        for found in response.topics.iter().flat_map(|topic| &topic.partitions) {
            self.check("commit offsets of", found.error_code)?;
        }
        Ok(())
    }

    /// Leaves the group, so that the other members need not wait for the session to expire.
    ///
    /// # Errors
    /// See the module.
    pub fn leave(&mut self) -> Result<(), ClientError> {
        if self.id.is_empty() {
            return Ok(());
        }
        let request = LeaveGroupRequest::default()
            .with_group_id(self.group_id())
            .with_members(vec![
                MemberIdentity::default().with_member_id(self.id.clone()),
            ]);
        let response = self.call(&request, LEAVE_GROUP_MAX)?;
        self.check("leave", response.error_code)
    }

    /// Computes the assignments of all members, as the leader.
    fn assign(
        &mut self,
        joined: JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
        let chosen = joined.protocol_name.as_deref();
        let assignor = Assignor::ALL
            .into_iter()
            .find(|it| Some(it.name()) == chosen);
        let assignor =
            assignor.ok_or_else(|| self.malformed("an assignor that was not offered"))?;
        let mut members = joined.members;
        // Static members come first, so that their partitions survive a restart (KIP-345).
        members.sort_by_cached_key(|member| {
            let instance = member.group_instance_id.clone();
            (instance.is_none(), instance, member.member_id.clone())
        });
        let subscriptions: Vec<_> = members
            .iter()
            .map(|it| consumer_protocol::decode_subscription(&it.metadata).unwrap_or_default())
            .collect();
        let topics = subscriptions.iter().flatten().cloned().collect();
        let counts = partition_counts(&mut self.client, &topics)?;
        let assignments = assignor.assign(&subscriptions, &counts);
        self.assigned_topics = Some((topics, counts));
        let assignments = members
            .into_iter()
            .zip(assignments)
            .map(|(member, assignment)| {
                SyncGroupRequestAssignment::default()
                    .with_member_id(member.member_id)
                    .with_assignment(consumer_protocol::encode_assignment(&assignment))
            });
        Ok(assignments.collect())
    }

    fn call<Q: Request + 'static>(
        &mut self,
        request: &Q,
        version_max: i16,
    ) -> Result<Q::Response, ClientError> {
        self.call_within(request, version_max, RESPONSE_LIMIT, &|| false)
    }

    fn call_within<Q: Request + 'static>(
        &mut self,
        request: &Q,
        version_max: i16,
        limit: Duration,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<Q::Response, ClientError> {
        let addr = self.take_coordinator()?;
        let connection = self.client.connection(&addr)?;
        let response = connection.call_within(request, version_max, limit, is_cancelled);
        match response {
            Ok(_) => self.coordinator = Some(addr),
            Err(_) => drop(self.client.connections.remove(&addr)),
        }
        response
    }

    fn take_coordinator(&mut self) -> Result<String, ClientError> {
        if let Some(addr) = self.coordinator.take() {
            return Ok(addr);
        }
        match self.client.coordinator(CoordinatorKey::Group(&self.group)) {
            Ok(coordinator) => Ok(coordinator.addr),
            Err(error) => Err(self.client.needs(Right::Group("read", &self.group), error)),
        }
    }

    /// Converts an error code into a result, and forgets what the code says is out of date.
    fn check(&mut self, verb: &str, code: i16) -> Result<(), ClientError> {
        let (mut right, mut advice) = (Right::Group("read", &self.group), None);
        match ResponseError::try_from_code(code) {
            None => return Ok(()),
            Some(ResponseError::UnknownMemberId) => {
                self.id = StrBytes::default();
                advice = Some("the coordinator has removed this member from the group");
            }
            Some(ResponseError::NotCoordinator | ResponseError::CoordinatorNotAvailable) => {
                self.coordinator = None;
            }
            Some(ResponseError::TopicAuthorizationFailed) => {
                right = Right::Topic("read", &self.topic);
            }
            Some(ResponseError::InconsistentGroupProtocol) => {
                advice = Some(
                    "its members must be consumers that all have range, or all have roundrobin, \
                     in partition.assignment.strategy. If it is a share group, use --share",
                );
            }
            Some(ResponseError::InvalidSessionTimeout) => {
                advice = Some(
                    "the broker's group.min.session.timeout.ms and group.max.session.timeout.ms \
                     must allow 45 seconds",
                );
            }
            Some(_) => {}
        }
        let what = format!("{verb} group {:?}", self.group);
        self.client
            .check(right, what, code, advice.map(str::to_owned))
    }

    fn group_id(&self) -> GroupId {
        GroupId(StrBytes::from_string(self.group.clone()))
    }

    fn malformed(&self, what: &str) -> ClientError {
        ClientError::Malformed {
            addr: self.coordinator.clone().unwrap_or_default(),
            why: format!("{what} for group {:?}", self.group),
        }
    }
}

/// The partition counts of those of `topics` that exist and that the user may describe.
fn partition_counts(
    client: &mut Client,
    topics: &BTreeSet<String>,
) -> Result<BTreeMap<String, usize>, ClientError> {
    let mut counts = BTreeMap::new();
    for name in topics {
        match client.topic(name, false) {
            Ok((_, topic)) => drop(counts.insert(name.clone(), topic.partitions.len())),
            Err(error) if error.is_rejection() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(counts)
}
