//! Groups of all protocols: their states, their members' requests, and offset commits.

use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) use highwater_coordinator::groups::Effect;
use highwater_coordinator::groups::{
    Assignment, Coordinator, Event, GroupError, GroupState, Listed, Response,
};
use highwater_types::TopicIdPartition;

use super::transactions::TransactionObserver;
use super::{EventLog, Requests};
use crate::event::EventKind;
use crate::model::Style;
use crate::subject::Actor;
use crate::text::joined;

#[derive(Default)]
pub(super) struct GroupObserver {
    requests: Requests<Request>,
    /// The client id of each member id.
    clients: BTreeMap<Arc<str>, Arc<str>>,
    /// The last ConsumerGroupHeartbeat of each member id, with its result.
    heartbeats: BTreeMap<Arc<str>, String>,
}

struct Request {
    group: Arc<str>,
    api: &'static str,
    /// The sender and the arguments.
    what: String,
    /// The partitions and offsets of a commit.
    offsets: Vec<(String, i64)>,
    transaction: Option<Actor>,
}

impl GroupObserver {
    pub fn input(
        &mut self,
        log: &EventLog,
        shard: TopicIdPartition,
        event: &Event,
        transactions: &TransactionObserver,
    ) {
        let member =
            |id: &str, generation: i32| format!("{} in generation {generation}", self.client(id));
        let (mut offsets, mut transaction) = (Vec::new(), None);
        let (token, group, api, what) = match event {
            Event::Join(token, it) => (token, &it.group, "JoinGroup", it.client_id.to_string()),
            Event::Sync(token, it) => (
                token,
                &it.group,
                "SyncGroup",
                member(&it.member.member_id, it.generation),
            ),
            Event::Heartbeat(token, it) => (
                token,
                &it.group,
                "Heartbeat",
                member(&it.member.member_id, it.generation),
            ),
            Event::Leave(token, it) => (
                token,
                &it.group,
                "LeaveGroup",
                joined(it.members.iter().map(|it| self.client(&it.member_id))),
            ),
            Event::ConsumerHeartbeat(token, it) => {
                let owned = it
                    .owned
                    .as_ref()
                    .map(|owned| format!(" (owns {})", partitions(log, owned)));
                (
                    token,
                    &it.group,
                    "Heartbeat",
                    format!(
                        "{} in epoch {}{}",
                        it.client_id,
                        it.member_epoch,
                        owned.unwrap_or_default()
                    ),
                )
            }
            Event::Commit(token, it) => {
                offsets.extend(
                    it.offsets
                        .iter()
                        .map(|it| (format!("{}-{}", it.topic, it.partition), it.offset)),
                );
                transaction = it
                    .transaction
                    .and_then(|producer| transactions.lane_of(producer.id));
                let api = if it.transaction.is_some() {
                    "TxnOffsetCommit"
                } else {
                    "OffsetCommit"
                };
                let sender = if it.generation < 0 {
                    "a non-member".to_owned()
                } else {
                    member(&it.member.member_id, it.generation)
                };
                (token, &it.group, api, sender)
            }
            _ => return,
        };
        let request = Request {
            group: Arc::clone(group),
            api,
            what,
            offsets,
            transaction,
        };
        self.requests
            .set((log.broker, shard, *token), Some(request));
    }

    pub fn output(
        &mut self,
        log: &mut EventLog,
        shard: TopicIdPartition,
        machine: &Coordinator,
        effects: &[Effect],
    ) {
        for group in machine.list() {
            self.set_state(log, machine, &group);
        }
        for (request, response) in self.requests.complete(log.broker, shard, effects) {
            self.respond(log, &request, response);
        }
        log.coordinates(
            shard,
            machine
                .list()
                .map(|it| Actor::Group(it.group.to_string()))
                .collect(),
        );
    }

    fn set_state(
        &mut self,
        log: &mut EventLog,
        machine: &Coordinator,
        Listed { group, state, .. }: &Listed,
    ) {
        let (epoch, members): (_, Vec<_>) = match (
            machine.describe(group),
            machine
                .describe_consumer(group)
                .or_else(|_| machine.describe_share(group)),
        ) {
            (Some(it), _) => (
                format!("generation {}", it.generation),
                it.members
                    .into_iter()
                    .map(|it| (it.id, it.client_id))
                    .collect(),
            ),
            (_, Ok(it)) => (
                format!("epoch {}", it.group_epoch),
                it.members
                    .into_iter()
                    .map(|it| (it.id, it.client_id))
                    .collect(),
            ),
            _ => return,
        };
        let style = match state {
            GroupState::Stable => Style::Active,
            GroupState::Empty => Style::Normal,
            _ => Style::Degraded,
        };
        let (lane, state) = (Actor::Group(group.to_string()), state.name());
        let label = format!(
            "{state} in {epoch}; members: {}",
            joined(members.iter().map(|it| &it.1))
        );
        if log.report(&lane, style, [label.clone(), state.to_owned()]) {
            log.change(
                &lane,
                state,
                format!("Group {group} on broker {} is {label}", log.broker),
            );
        }
        self.clients.extend(members);
    }

    fn respond(&mut self, log: &mut EventLog, request: &Request, response: &Response) {
        let Request {
            group, api, what, ..
        } = request;
        let lane = Actor::Group(group.to_string());
        let describe = |argument: &str, result: Result<String, GroupError>| match result {
            Ok(more) => (
                (*api).to_owned(),
                format!("Group {group} accepts {api} of {what}{argument}{more}"),
            ),
            Err(why) => (
                format!("{api} rejected"),
                format!("Group {group} rejects {api} of {what}{argument}: {why}"),
            ),
        };
        let result = match response {
            Response::Join(it) => it
                .error
                .map_or(Ok(format!(" into generation {}", it.generation)), Err),
            Response::Sync(Ok(_)) => Ok(String::new()),
            Response::Sync(Err(why))
            | Response::Heartbeat(Err(why))
            | Response::ConsumerHeartbeat(Err(why)) => Err(*why),
            Response::Leave(results) => results
                .iter()
                .find_map(|it| it.err())
                .map_or(Ok(String::new()), Err),
            Response::Heartbeat(Ok(())) => {
                let (label, text) = describe("", Ok(String::new()));
                log.add(EventKind::Routine, label, text).in_lane(&lane);
                return;
            }
            Response::ConsumerHeartbeat(Ok(it)) => {
                let assignment = it
                    .assignment
                    .as_ref()
                    .map(|it| format!(" and the assignment {}", partitions(log, it)));
                let result = format!(
                    "; it gets epoch {}{}",
                    it.member_epoch,
                    assignment.unwrap_or_default()
                );
                let both = format!("{what}{result}");
                if self
                    .heartbeats
                    .insert(Arc::clone(&it.member_id), both.clone())
                    == Some(both)
                {
                    return;
                }
                Ok(result)
            }
            Response::Commit(results) => {
                for ((name, offset), result) in request.offsets.iter().zip(results) {
                    let (label, text) = describe(
                        &format!(" with offset {offset} for {name}"),
                        result.map(|()| String::new()),
                    );
                    let event = log
                        .add(EventKind::Routine, label, text)
                        .in_lane(&lane)
                        .in_partition(name);
                    event.peer.clone_from(&request.transaction);
                }
                return;
            }
            _ => return,
        };
        let (label, text) = describe("", result);
        log.change(&lane, label, text);
    }

    fn client<'a>(&'a self, member_id: &str) -> &'a str {
        self.clients
            .get(member_id)
            .map_or("an unknown member", |client| client)
    }
}

fn partitions(log: &EventLog, assignment: &Assignment) -> String {
    let keys = assignment.iter().flat_map(|(topic, all)| {
        all.iter()
            .map(|index| TopicIdPartition::new(*topic, *index))
    });
    joined(keys.map(|key| log.name(key)))
}
