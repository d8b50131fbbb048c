//! Share groups at their coordinator: the loads, writes and resets of the stored state.

use std::sync::Arc;

use highwater_coordinator::groups::{Coordinator, Effect, Event, Response};
use highwater_types::{ShareLoadId, ShareStateRequest, ShareStateResponse, TopicIdPartition};

use super::share_sessions::add;
use super::{EventLog, Requests};
use crate::event::StoredState;
use crate::text::joined;

#[derive(Default)]
pub(super) struct ShareStateObserver {
    requests: Requests<Request>,
    /// The loads so far. Their ids are random, so events number them from 1.
    loads: Vec<ShareLoadId>,
}

struct Request {
    group: Arc<str>,
    partitions: Vec<TopicIdPartition>,
    label: &'static str,
    what: String,
}

impl ShareStateObserver {
    pub fn input(&mut self, log: &EventLog, shard: TopicIdPartition, event: &Event) {
        let (token, group, partitions, (label, what)) = match event {
            Event::ShareState(token, it) => {
                let what = match it.request {
                    ShareStateRequest::Load { leader_epoch } => (
                        "load",
                        format!(
                            "state load #{} by the leader of epoch {leader_epoch}",
                            self.number(it.new_load)
                        ),
                    ),
                    ShareStateRequest::Write { load, sequence, .. } => (
                        "write",
                        format!("state write {sequence} of load #{}", self.number(load)),
                    ),
                    ShareStateRequest::Verify { load } => {
                        ("verify", format!("a check of load #{}", self.number(load)))
                    }
                };
                (token, &it.group, vec![it.partition], what)
            }
            Event::AlterShareOffsets(token, it) => {
                let what = ("reset", "AlterShareGroupOffsets".to_owned());
                (token, &it.group, it.starts.keys().copied().collect(), what)
            }
            Event::DeleteShareOffsets(token, group, topics) => {
                let names = joined(topics.iter().filter_map(|it| log.topics.get(it)));
                (
                    token,
                    group,
                    Vec::new(),
                    ("delete", format!("DeleteShareGroupOffsets for {names}")),
                )
            }
            _ => return,
        };
        let group = Arc::clone(group);
        let request = Request {
            group,
            partitions,
            label,
            what,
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
        for (request, response) in self.requests.complete(log.broker, shard, effects) {
            let Request {
                group,
                partitions,
                label,
                what,
            } = request;
            let result = match response {
                Response::ShareState(Ok(ShareStateResponse::Current)) if label == "verify" => {
                    continue;
                }
                Response::ShareState(Ok(ShareStateResponse::Fenced)) => format!("fences {what}"),
                Response::ShareState(Ok(
                    ShareStateResponse::Current | ShareStateResponse::Loaded { .. },
                ))
                | Response::AlterShareOffsets(Ok(()))
                | Response::DeleteShareOffsets(Ok(_)) => format!("completes {what}"),
                _ => continue,
            };
            let text = format!("the coordinator on broker {} {result}", log.broker);
            if partitions.is_empty() {
                add(log, &group, label, &text);
            }
            for key in partitions {
                let state = machine
                    .share_states(&group)
                    .find(|it| it.0 == key)
                    .map(|it| it.1.clone());
                let start = state
                    .as_ref()
                    .map_or("none".to_owned(), |it| it.start.to_string());
                let name = log.name(key);
                let event = add(
                    log,
                    &group,
                    label,
                    &format!("{text}; stored start offset {start}"),
                );
                let is_write = matches!(
                    response,
                    Response::ShareState(Ok(ShareStateResponse::Current))
                );
                event.in_partition(&name).stored = Some(Box::new(StoredState { state, is_write }));
            }
        }
    }

    fn number(&mut self, load: ShareLoadId) -> usize {
        let known = self.loads.iter().position(|it| *it == load);
        known.map_or_else(
            || {
                self.loads.push(load);
                self.loads.len()
            },
            |index| index + 1,
        )
    }
}
