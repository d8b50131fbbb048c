//! A model of a consumer that uses the consumer protocol, or the classic one eagerly or
//! cooperatively. It has one request in flight, whose response may be lost.

use std::sync::Arc;

use bytes::Bytes;

use super::cluster::*;
use super::world::*;
use crate::groups::subscription::Subscription;
use crate::groups::*;

pub(super) const SESSION_TIMEOUT_MS: u32 = 10_000;
/// Longer than a test, because a model does not give up its partitions when this expires.
const REBALANCE_TIMEOUT_MS: i32 = 100_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Consumer,
    Eager,
    Cooperative,
}

#[derive(Debug)]
pub(super) struct Client {
    pub(super) kind: Kind,
    instance_id: Option<Arc<str>>,
    pub(super) id: Arc<str>,
    pub(super) epoch: i32,
    pub(super) topics: &'static [&'static str],
    pub(super) uses_regex: bool,
    /// The partitions that the client consumes.
    pub(super) owned: Named,
    /// The request in flight, and when it was sent.
    waiting: Option<(Token, u64)>,
    /// Until when the coordinator cannot have expired the session.
    lease_ms: u64,
    /// Whether the next request is a full heartbeat, or a JoinGroup.
    pub(super) resends: bool,
    /// With the consumer protocol: the owned and the latest assigned partitions, and whether the
    /// former must be reported.
    held: Assignment,
    assigned: Assignment,
    must_report: bool,
    /// With the classic protocol: the assignments for the SyncGroup that is due.
    sync: Option<Vec<(Arc<str>, Bytes)>>,
    /// The partitions that a cooperative member has yet to revoke.
    revoking: Named,
}

impl Client {
    pub(super) fn new(kind: Kind, name: &str, instance_id: Option<Arc<str>>) -> Self {
        Self {
            kind,
            instance_id,
            id: text(if kind == Kind::Consumer { name } else { "" }),
            epoch: 0,
            topics: &["t", "u"],
            uses_regex: false,
            owned: Named::new(),
            waiting: None,
            lease_ms: 0,
            resends: true,
            held: Assignment::new(),
            assigned: Assignment::new(),
            must_report: false,
            sync: None,
            revoking: Named::new(),
        }
    }

    fn identity(&self) -> Identity {
        Identity {
            member_id: Arc::clone(&self.id),
            instance_id: self.instance_id.clone(),
        }
    }

    fn lose_partitions(&mut self) {
        self.owned.clear();
        self.held.clear();
        self.revoking.clear();
        self.resends = true;
    }

    /// Stops consuming if the session may have expired. Other owners are legitimate from then on.
    pub(super) fn check_lease(&mut self, now_ms: u64) {
        if now_ms >= self.lease_ms && !self.owned.is_empty() {
            self.lose_partitions();
            if self.kind == Kind::Consumer {
                (self.epoch, self.waiting) = (0, None);
            }
        }
    }

    /// Gives up on the request in flight.
    pub(super) fn time_out(&mut self) {
        self.resends |= self.waiting.take().is_some();
    }

    /// Completes a revocation.
    pub(super) fn revoke(&mut self) {
        if self.kind == Kind::Consumer && self.epoch > 0 && self.held != self.assigned {
            self.held.clone_from(&self.assigned);
            self.owned = named(&self.held);
            self.must_report = true;
        } else if !self.revoking.is_empty() {
            self.owned = &self.owned - &std::mem::take(&mut self.revoking);
            self.resends = true;
        }
    }

    /// Closes the client.
    pub(super) fn leave(&self, world: &mut Harness) {
        if self.kind == Kind::Consumer {
            let epoch = if self.instance_id.is_some() { -2 } else { -1 };
            let mut request = beat(&self.id, epoch);
            request.instance_id.clone_from(&self.instance_id);
            world.send(request);
        } else if self.instance_id.is_none() {
            let _ = world.leave(self.identity());
        }
    }

    /// Sends the next request, unless one is in flight.
    pub(super) fn send(&mut self, world: &mut Harness) {
        if self.waiting.is_some() {
            return;
        }
        let token = if self.kind == Kind::Consumer {
            world.send(self.consumer_heartbeat())
        } else if let Some(assignments) = self.sync.take() {
            world.send_sync(self.identity(), self.epoch, assignments)
        } else if self.resends {
            self.revoke();
            if self.kind == Kind::Eager {
                self.owned.clear();
            }
            self.resends = false;
            world.join(Join {
                instance_id: self.instance_id.clone(),
                rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
                requires_member_id: true,
                ..classic(&self.id, self.topics, &self.owned)
            })
        } else {
            let token = world.token();
            let heartbeat = Heartbeat {
                group: text("g"),
                member: self.identity(),
                generation: self.epoch,
                metadata: Arc::new(world.cluster.clone()),
            };
            world.handle(Event::Heartbeat(token, heartbeat));
            token
        };
        self.waiting = Some((token, world.now.mono_ms));
    }

    fn consumer_heartbeat(&mut self) -> ConsumerHeartbeat {
        let mut request = beat(&self.id, self.epoch);
        request.instance_id.clone_from(&self.instance_id);
        let is_full = std::mem::take(&mut self.resends);
        if std::mem::take(&mut self.must_report) || is_full {
            request.owned = Some(self.held.clone());
        }
        if is_full {
            let (names, pattern) = if self.uses_regex {
                (&[][..], self.topics.join("|"))
            } else {
                (self.topics, String::new())
            };
            request.topics = Some(names.iter().copied().map(text).collect());
            request.regex = Some(text(&pattern));
            request.rebalance_timeout_ms = REBALANCE_TIMEOUT_MS;
        }
        request
    }

    /// Handles the response to the request in flight, if it has arrived.
    pub(super) fn receive(&mut self, world: &mut Harness) {
        let Some((token, sent_ms)) = self.waiting else {
            return;
        };
        let Some(response) = world.responses.remove(&token) else {
            return;
        };
        self.waiting = None;
        let result = match response {
            Response::ConsumerHeartbeat(result) => result.map(|it| self.on_heartbeat(it)),
            Response::Join(joined) => self.on_join(joined, &world.cluster),
            Response::Sync(result) => result.map(|synced| {
                let assigned = decode(&synced.assignment);
                self.revoking = &self.owned - &assigned;
                self.owned.extend(assigned);
            }),
            Response::Heartbeat(result) => result,
            other => panic!("{other:?}"),
        };
        match result {
            Ok(()) => self.lease_ms = sent_ms + u64::from(SESSION_TIMEOUT_MS),
            Err(error) => self.on_error(error),
        }
        self.check_lease(world.now.mono_ms);
    }

    fn on_heartbeat(&mut self, response: ConsumerHeartbeatResponse) {
        self.epoch = response.member_epoch;
        if let Some(assigned) = response.assignment {
            for (topic, partitions) in &assigned {
                self.held.entry(*topic).or_default().extend(partitions);
            }
            self.owned = named(&self.held);
            (self.assigned, self.must_report) = (assigned, true);
        }
    }

    fn on_join(&mut self, joined: JoinResponse, cluster: &Cluster) -> Result<(), GroupError> {
        if matches!(joined.error, None | Some(GroupError::MemberIdRequired)) {
            self.id = joined.member_id;
        }
        joined.error.map_or(Ok(()), Err)?;
        self.epoch = joined.generation;
        self.sync = Some(assign(&joined.members, cluster));
        Ok(())
    }

    fn on_error(&mut self, error: GroupError) {
        use GroupError::*;
        self.resends = true;
        match error {
            NotWritten | RebalanceInProgress | MemberIdRequired | UnreleasedInstance => {}
            NotUpgradable(_) => {}
            IllegalGeneration => self.lose_partitions(),
            UnknownMember | FencedMemberEpoch | FencedInstance | GroupNotFound
            | NotConsumerGroup => {
                self.lose_partitions();
                self.epoch = 0;
                if self.kind != Kind::Consumer {
                    self.id = text("");
                }
            }
            other => panic!("{self:?} got {other:?}"),
        }
    }
}

/// A leader's round-robin assignor, which withholds partitions that another member still owns.
fn assign(members: &[JoinedMember], cluster: &Cluster) -> Vec<(Arc<str>, Bytes)> {
    let decode = |member: &JoinedMember| Subscription::decode(&member.metadata).unwrap();
    let subscriptions: Vec<_> = members.iter().map(decode).collect();
    let mut shares = vec![Named::new(); members.len()];
    for (topic, (_, partition_count)) in &cluster.topics {
        let subscribes = |at: &usize| subscriptions[*at].topics.contains(topic);
        let subscribers: Vec<_> = (0..members.len()).filter(subscribes).collect();
        for (partition, at) in (0..*partition_count).zip(subscribers.into_iter().cycle()) {
            let key = (Arc::clone(topic), partition);
            let owns = |other: usize| other != at && subscriptions[other].owned.contains(&key);
            if !(0..members.len()).any(owns) {
                shares[at].insert(key);
            }
        }
    }
    let ids = members.iter().map(|member| Arc::clone(&member.member_id));
    ids.zip(shares.iter().map(encode)).collect()
}
