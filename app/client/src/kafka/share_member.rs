//! The heartbeats of a member of a share group that subscribes to one topic. Source: KIP-932.

use highwater_types::TopicId;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    GroupId, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;

use super::coordinator::{Coordinator, CoordinatorKey};
use super::share_groups::group_id;
use super::{Client, ClientError, Right, ShareFetcher, Topic, TopicLookup};
use crate::login::random_bytes;

const HEARTBEAT_MAX: i16 = 1;
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// A member of a share group.
pub struct ShareMember {
    client: Client,
    group: GroupId,
    topic: Topic,
    /// `None` after a failure.
    coordinator: Option<Coordinator>,
    id: StrBytes,
    epoch: i32,
    assigned: Vec<i32>,
}

impl ShareMember {
    /// Creates a member that has not joined, with its own connections to the cluster of `client`.
    #[must_use]
    pub fn new(client: &Client, group: &str, topic: &Topic) -> Self {
        Self {
            client: client.sibling(),
            group: group_id(group),
            topic: topic.clone(),
            coordinator: None,
            // Kafka expects a UUID, in the text form of a topic id.
            id: TopicId(random_bytes()).kafka_text().into(),
            epoch: JOIN_EPOCH,
            assigned: Vec::new(),
        }
    }

    /// Creates the fetcher of this member, which may run on another thread.
    #[must_use]
    pub fn fetcher(&self) -> ShareFetcher {
        ShareFetcher::new(
            self.client.sibling(),
            self.group.clone(),
            self.id.clone(),
            self.topic.id,
        )
    }

    /// Joins the group or stays in it, and returns the assigned partitions.
    ///
    /// # Errors
    /// See [`ClientError`]. After a transient error, repeat the call.
    pub fn heartbeat(&mut self) -> Result<&[i32], ClientError> {
        let removed = [
            ResponseError::UnknownMemberId.code(),
            ResponseError::FencedMemberEpoch.code(),
        ];
        let response = match self.send(self.epoch) {
            Err(ClientError::Rejected { code, .. }) if removed.contains(&code) => {
                self.send(JOIN_EPOCH)?
            }
            response => response?,
        };
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            self.assigned.clear();
            for topic in assignment.topic_partitions {
                self.topic.check_id(topic.topic_id)?;
                self.assigned.extend(topic.partitions);
            }
        }
        if self.assigned.is_empty() {
            // Fails if the reason is that the topic was deleted.
            self.client.topic(&self.topic.name, false)?;
        }
        Ok(&self.assigned)
    }

    /// Leaves the group, if this member has joined it.
    ///
    /// # Errors
    /// See [`ClientError`]. The coordinator then removes the member when its session expires.
    pub fn leave(mut self) -> Result<(), ClientError> {
        if self.epoch != JOIN_EPOCH {
            self.send(LEAVE_EPOCH)?;
        }
        Ok(())
    }

    fn send(&mut self, epoch: i32) -> Result<ShareGroupHeartbeatResponse, ClientError> {
        let (client, group, topic) = (&mut self.client, self.group.as_str(), &self.topic.name);
        let coordinator = match self.coordinator.take() {
            Some(known) => known,
            None => {
                let found = client.coordinator(CoordinatorKey::Group(group));
                let found =
                    found.map_err(|error| client.needs(Right::Group("read", group), error))?;
                client.require_share_groups(&found)?;
                found
            }
        };
        // The subscription is needed to join, and after an error.
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.id.clone())
            .with_member_epoch(epoch)
            .with_subscribed_topic_names(Some(vec![TopicName(topic.clone().into())]));
        let response = client.call_coordinator(&coordinator, &request, HEARTBEAT_MAX)?;
        let (code, what) = (response.error_code, format!("join share group {group:?}"));
        let mut message = response.error_message.as_deref().map(str::to_owned);
        if let Some(text) = &mut message
            && code == ResponseError::GroupIdNotFound.code()
        {
            text.push_str(" Use --group for a consumer group, or another group id.");
        }
        client.check(Right::to_consume(group, topic, code), what, code, message)?;
        self.coordinator = Some(coordinator);
        Ok(response)
    }
}
