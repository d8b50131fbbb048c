//! Test harness for consumer groups: the cluster's metadata, and requests of both protocols.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_types::{Principal, TopicId};

use super::world::{Harness, join, text, topic_id};
use crate::groups::*;

/// Topic names and partition indexes.
pub(crate) type Named = BTreeSet<(Arc<str>, u32)>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Cluster {
    pub(crate) version: u64,
    pub(crate) topics: BTreeMap<Arc<str>, (TopicId, u32)>,
    /// The topics that the requester may not describe.
    pub(crate) denied: Vec<&'static str>,
    pub(crate) settings: GroupSettings,
    pub(crate) assignment_interval_ms: u32,
}

impl Cluster {
    /// Creates a topic, or changes its partition count.
    pub(crate) fn set(&mut self, name: &str, partition_count: u32) {
        self.version += 1;
        let topic = self.topics.entry(text(name));
        topic.or_insert((topic_id(name), 0)).1 = partition_count;
    }

    /// Gives a topic a new id, whose first byte is still that of its name.
    pub(crate) fn recreate(&mut self, name: &str) {
        self.version += 1;
        let (id, _) = self.topics.get_mut(name).unwrap();
        id.0[8..].copy_from_slice(&self.version.to_be_bytes());
    }
}

impl Metadata for Cluster {
    fn version(&self) -> u64 {
        self.version
    }

    fn topic(&self, name: &str) -> Option<(TopicId, u32)> {
        self.topics.get(name).copied()
    }

    fn for_each_topic(&self, visit: &mut dyn FnMut(&str)) {
        self.topics.keys().for_each(|name| visit(name));
    }

    fn may_describe(&self, name: &str) -> bool {
        !self.denied.contains(&name)
    }

    fn group_settings(&self, _: &str) -> GroupSettings {
        self.settings
    }

    fn share_settings(&self, _: &str) -> ShareSettings {
        ShareSettings {
            session_timeout_ms: 30_000,
            heartbeat_interval_ms: 4_000,
            assignment_interval_ms: self.assignment_interval_ms,
        }
    }
}

/// Returns partitions of the topic `t`.
pub(crate) fn of_t(partitions: &[u32]) -> Assignment {
    let topic = (topic_id("t"), partitions.iter().copied().collect());
    (!partitions.is_empty())
        .then_some(topic)
        .into_iter()
        .collect()
}

/// Returns `assignment` by name, for topics whose names are one letter long.
pub(crate) fn named(assignment: &Assignment) -> Named {
    let mut named = Named::new();
    for (id, partitions) in assignment {
        let name = text(&char::from(id.0[0]).to_string());
        named.extend(partitions.iter().map(|it| (Arc::clone(&name), *it)));
    }
    named
}

/// A heartbeat without optional fields.
pub(crate) fn beat(member: &str, epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group_type: GroupType::Consumer,
        group: text("g"),
        member_id: text(member),
        draw: None,
        owner: Principal::anonymous(),
        member_epoch: epoch,
        instance_id: None,
        rack_id: None,
        client_id: text("c"),
        client_host: text("/127.0.0.1"),
        rebalance_timeout_ms: -1,
        topics: None,
        regex: None,
        assignor: None,
        owned: None,
        metadata: Arc::new(Cluster::default()),
    }
}

/// A heartbeat that reports the `owned` partitions.
pub(crate) fn ack(member: &str, epoch: i32, owned: &Assignment) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        owned: Some(owned.clone()),
        ..beat(member, epoch)
    }
}

/// The first heartbeat of a subscriber of the topic `t`.
pub(crate) fn first(member: &str) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        rebalance_timeout_ms: 20_000,
        topics: Some(vec![text("t")]),
        ..ack(member, 0, &Assignment::new())
    }
}

/// A JoinGroup request with a complete subscription of version 1.
pub(crate) fn classic(member: &str, topics: &[&str], owned: &Named) -> Join {
    let mut metadata = BytesMut::from(&super::world::subscription(topics)[..]);
    metadata.put_i32(-1);
    metadata.put_u32(owned.len() as u32);
    for (topic, partition) in owned {
        crate::coding::put_str(&mut metadata, topic);
        metadata.put_u32(1);
        metadata.put_u32(*partition);
    }
    let (name, metadata) = (text("range"), metadata.freeze());
    Join {
        protocols: vec![Protocol { name, metadata }],
        ..join(member)
    }
}

pub(crate) fn encode(partitions: &Named) -> Bytes {
    subscription::encode_assignment(&[0, 1], partitions.iter().collect())
}

pub(crate) fn decode(assignment: &[u8]) -> Named {
    subscription::decode_assignment(assignment).unwrap().0
}

impl Harness {
    /// Creates a coordinator in a cluster whose topic `t` has `partition_count` partitions.
    pub(crate) fn with_topic(partition_count: u32) -> Self {
        let mut world = Self::new();
        world.cluster.set("t", partition_count);
        world
    }

    pub(crate) fn send(&mut self, mut request: ConsumerHeartbeat) -> Token {
        let token = self.token();
        request.metadata = Arc::new(self.cluster.clone());
        self.handle(Event::ConsumerHeartbeat(token, Box::new(request)));
        token
    }

    /// Takes the response to a heartbeat, which must have arrived.
    pub(crate) fn received(
        &mut self,
        token: Token,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        match self.responses.remove(&token) {
            Some(Response::ConsumerHeartbeat(response)) => response,
            other => panic!("{token:?} has {other:?}"),
        }
    }

    /// Sends a heartbeat, and returns the member epoch and the assignment in its response.
    pub(crate) fn beat(
        &mut self,
        request: ConsumerHeartbeat,
    ) -> Result<(i32, Option<Assignment>), GroupError> {
        let token = self.send(request);
        let response = self.received(token)?;
        Ok((response.member_epoch, response.assignment))
    }

    /// Like [`Harness::beat`], for a response that must have an assignment.
    pub(crate) fn assigned(&mut self, request: ConsumerHeartbeat) -> (i32, Assignment) {
        let (epoch, assignment) = self.beat(request).unwrap();
        (epoch, assignment.expect("the response has an assignment"))
    }

    /// Lets `a` (epoch 2) and then `b` (epoch 3) join, and asks `a` to revoke half of its
    /// partitions. Returns the half that it keeps.
    pub(crate) fn start_revocation(&mut self) -> Assignment {
        assert_eq!(self.assigned(first("a")).0, 2);
        assert_eq!(self.assigned(first("b")), (3, of_t(&[])));
        let (epoch, kept) = self.assigned(beat("a", 2));
        assert_eq!(epoch, 2);
        kept
    }

    pub(crate) fn member_ids(&self) -> Vec<String> {
        let members = self.coordinator.describe_consumer("g").unwrap().members;
        members.iter().map(|it| it.id.to_string()).collect()
    }

    pub(crate) fn group_type(&self) -> Option<GroupType> {
        self.coordinator.group_type("g")
    }

    pub(crate) fn send_sync(
        &mut self,
        member: Identity,
        generation: i32,
        assignments: Vec<(Arc<str>, Bytes)>,
    ) -> Token {
        let token = self.token();
        let sync = Sync {
            sender: highwater_types::Principal::anonymous(),
            group: text("g"),
            member,
            generation,
            protocol_type: Some(text("consumer")),
            protocol_name: Some(text("range")),
            assignments,
        };
        self.handle(Event::Sync(token, sync));
        token
    }

    pub(crate) fn request(&mut self, event: impl FnOnce(Token) -> Event) -> Option<Response> {
        let token = self.token();
        self.handle(event(token));
        self.responses.remove(&token)
    }
}
