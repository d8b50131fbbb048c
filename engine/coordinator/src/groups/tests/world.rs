//! Test harness: a coordinator with an in-memory log whose durability the test controls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use highwater_types::{
    EndTransaction, Principal, ProducerEpoch, ProducerId, ProducerIdAndEpoch, TopicId,
    TransactionSequence,
};

use super::cluster::Cluster;
use crate::groups::*;
use crate::machine::{Loader, Machine};

pub(crate) struct Harness {
    pub(crate) coordinator: Coordinator,
    /// All appends.
    pub(crate) log: Vec<(AppendId, Append)>,
    /// The latest append.
    pub(crate) last: Option<AppendId>,
    pub(crate) durable: Option<AppendId>,
    pub(crate) syncs_at_once: bool,
    pub(crate) fails_appends: bool,
    /// Whether each event is followed by a replay of the whole log.
    pub(crate) checks_replay: bool,
    pub(crate) cluster: Cluster,
    pub(crate) now: Now,
    pub(crate) responses: BTreeMap<Token, Response>,
    tokens: u64,
    /// The offset added to this coordinator's append ids, which restart at 0 after each restart.
    base: u64,
}

pub(crate) fn text(text: &str) -> Arc<str> {
    Arc::from(text)
}

/// Encodes a consumer subscription to `topics`.
pub(crate) fn subscription(topics: &[&str]) -> Bytes {
    let mut out = vec![0, 1];
    out.extend_from_slice(&(topics.len() as i32).to_be_bytes());
    for topic in topics {
        out.extend_from_slice(&(topic.len() as i16).to_be_bytes());
        out.extend_from_slice(topic.as_bytes());
    }
    Bytes::from(out)
}

pub(crate) fn join(member: &str) -> Join {
    Join {
        owner: Principal::anonymous(),
        group: text("g"),
        member_id: text(member),
        instance_id: None,
        client_id: text("c"),
        client_host: text("/127.0.0.1"),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: text("consumer"),
        protocols: vec![Protocol {
            name: text("range"),
            metadata: subscription(&["t"]),
        }],
        requires_member_id: false,
        may_skip_assignment: true,
        draw: 0,
        metadata: Arc::new(Cluster::default()),
    }
}

pub(crate) fn identity(member: &str) -> Identity {
    Identity {
        member_id: text(member),
        instance_id: None,
    }
}

fn producer_of(id: i64) -> ProducerIdAndEpoch {
    let (id, epoch) = (ProducerId(id), ProducerEpoch(0));
    ProducerIdAndEpoch { id, epoch }
}

pub(crate) fn topic_id(topic: &str) -> TopicId {
    TopicId([topic.as_bytes()[0]; 16])
}

pub(crate) fn commit(member: &str, generation: i32, topic: &str, offset: i64) -> Commit {
    Commit {
        owner: Principal::anonymous(),
        group: text("g"),
        member: identity(member),
        generation,
        supports_member_epoch: true,
        retention_ms: None,
        transaction: None,
        offsets: vec![CommitOffset {
            topic: text(topic),
            topic_id: topic_id(topic),
            partition: 0,
            offset,
            leader_epoch: 1,
            metadata: text(""),
        }],
    }
}

/// The durable state of `coordinator` as records, each with the producer whose transaction it
/// waits for.
pub(crate) fn records(coordinator: &Coordinator) -> Vec<(Record, Option<ProducerId>)> {
    let mut records = Vec::new();
    for (id, group) in &coordinator.groups {
        records.extend(group.durable.iter().map(|value| (value.record(id), None)));
        let offsets = coordinator.offsets(id);
        records.extend(offsets.map(|(topic, index, it)| (it.record(id, topic, index), None)));
        for (partition, value) in group.share.durable() {
            let group = Arc::clone(id);
            records.push((
                value.record(&Key::SharePartition { group, partition }),
                None,
            ));
        }
        let staged = group.staged.iter();
        records.extend(staged.map(|(key, of, it)| (it.record(id, &key.0, key.1), Some(of))));
    }
    records
}

impl Harness {
    pub(crate) fn new() -> Self {
        let config = Config {
            initial_rebalance_delay_ms: 0,
            ..Config::default()
        };
        Self::with(config)
    }

    pub(crate) fn with(config: Config) -> Self {
        let now = Now {
            mono_ms: 1_000,
            wall_ms: 1_000_000,
        };
        Self {
            coordinator: Replay::default().finish(config, now),
            log: Vec::new(),
            last: None,
            durable: None,
            syncs_at_once: true,
            fails_appends: false,
            checks_replay: true,
            cluster: Cluster::default(),
            now,
            responses: BTreeMap::new(),
            tokens: 0,
            base: 0,
        }
    }

    /// Sets the bytes of state from which the largest holder is rejected.
    pub(crate) fn limit_memory(&self, bytes: usize) {
        self.coordinator.usage.account().set_state_limit(bytes);
    }

    pub(crate) fn token(&mut self) -> Token {
        self.tokens += 1;
        Token(self.tokens)
    }

    /// Handles an event and performs the resulting effects.
    pub(crate) fn handle(&mut self, event: impl Into<Event>) {
        let mut effects = Vec::new();
        self.coordinator
            .handle(self.now, event.into(), &mut effects);
        let mut rejected = Vec::new();
        for effect in effects {
            match effect {
                Effect::Limited(_) => {}
                Effect::Respond(token, response) => {
                    let before = self.responses.insert(token, response);
                    assert!(before.is_none(), "{token:?} got two responses");
                }
                Effect::Append(id, _) if self.fails_appends => rejected.push(id),
                Effect::Append(id, append) => {
                    let id = AppendId(self.base + id.0);
                    self.log.push((id, append));
                    self.last = Some(id);
                }
            }
        }
        if !rejected.is_empty() {
            for id in rejected {
                let failed = Signal::AppendFailed(id, AppendFailure::Unavailable);
                let syncs_at_once = std::mem::take(&mut self.syncs_at_once);
                self.handle(failed);
                self.syncs_at_once = syncs_at_once;
            }
        }
        if self.syncs_at_once {
            self.sync_all();
        }
        if self.checks_replay {
            self.check_replay();
        }
    }

    /// Makes all appends so far durable.
    pub(crate) fn sync_all(&mut self) {
        if self.durable < self.last {
            self.durable = self.last;
            let last = self.last.expect("something was appended").0;
            if let Some(id) = last.checked_sub(self.base) {
                self.handle(Signal::Durable(AppendId(id)));
            }
        }
    }

    /// Checks that the visible state equals a replay of the durable records.
    pub(crate) fn check_replay(&self) {
        let replayed = self.replayed();
        assert_eq!(
            records(&self.coordinator),
            records(&replayed),
            "records differ"
        );
        for (id, group) in &self.coordinator.groups {
            if let Some(consumer) = &group.consumer
                && group.appends == 0
                && !group.is_dirty()
            {
                let replayed = replayed.groups[id].consumer.as_ref();
                assert_eq!(Some(consumer.records()), replayed.map(|it| it.records()));
            }
        }
    }

    /// Builds a coordinator from the durable records.
    pub(crate) fn replayed(&self) -> Coordinator {
        let account = highwater_runtime::MemoryAccount::default();
        account.set_state_limit(self.coordinator.usage.account().state_limit());
        let mut replay = Replay::new(crate::groups::Tables::new(&account));
        for (_, append) in self.log.iter().filter(|(id, _)| Some(*id) <= self.durable) {
            let (records, producer) = match append {
                Append::Records(records) | Append::Atomic(records) => (records, None),
                Append::Transactional(producer, records) => (records, Some(producer.id)),
                Append::Marker(end) => {
                    replay.marker(end.producer.id, end.commit);
                    continue;
                }
            };
            for record in records {
                replay.record(record, producer).unwrap();
            }
        }
        replay.finish(self.coordinator.config.clone(), self.now)
    }

    /// Compacts the durable log, which must have no transactions: removes the superseded records
    /// that `removes` selects, and likewise tombstones that have nothing left to delete.
    pub(crate) fn compact(&mut self, removes: &mut dyn FnMut() -> bool) {
        let mut batches = Vec::new();
        for (id, append) in &mut self.log {
            if let Append::Records(records) | Append::Atomic(records) = append
                && Some(*id) <= self.durable
            {
                batches.push(records);
            }
        }
        let mut later: BTreeMap<Bytes, usize> = BTreeMap::new();
        for record in batches.iter().flat_map(|records| records.iter()) {
            *later.entry(record.key.clone()).or_default() += 1;
        }
        let mut kept = BTreeSet::new();
        for records in batches {
            records.retain(|record| {
                let later = later.get_mut(&record.key).unwrap();
                *later -= 1;
                let deletes_nothing = record.value.is_none() && !kept.contains(&record.key);
                if (*later > 0 || deletes_nothing) && removes() {
                    return false;
                }
                kept.insert(record.key.clone());
                true
            });
        }
    }

    /// Simulates a crash, which keeps only the durable records.
    pub(crate) fn restart(&mut self) {
        self.coordinator = self.replayed();
        let durable = self.durable;
        self.log.retain(|(id, _)| Some(*id) <= durable);
        self.base = self.last.map_or(0, |last| last.0 + 1);
        self.last = durable;
    }

    /// Advances time, firing timers when they are due.
    pub(crate) fn pass(&mut self, ms: u64) {
        let end = self.now.mono_ms + ms;
        while let Some(at_ms) = self
            .coordinator
            .next_deadline()
            .filter(|at_ms| *at_ms <= end)
        {
            self.advance_to(at_ms);
            self.handle(Signal::Tick);
        }
        self.advance_to(end);
    }

    /// Advances time without firing timers.
    pub(crate) fn pass_without_timers(&mut self, ms: u64) {
        self.advance_to(self.now.mono_ms + ms);
    }

    fn advance_to(&mut self, mono_ms: u64) {
        let passed = mono_ms.saturating_sub(self.now.mono_ms);
        self.now.mono_ms += passed;
        self.now.wall_ms += i64::try_from(passed).unwrap();
    }

    pub(crate) fn join(&mut self, join: Join) -> Token {
        let token = self.token();
        self.handle(Event::Join(
            token,
            Join {
                draw: u128::from(token.0),
                metadata: Arc::new(self.cluster.clone()),
                ..join
            },
        ));
        token
    }

    /// Takes the response to a JoinGroup request, which must have arrived.
    pub(crate) fn joined(&mut self, token: Token) -> JoinResponse {
        match self.responses.remove(&token) {
            Some(Response::Join(response)) => response,
            other => panic!("{token:?} has {other:?}"),
        }
    }

    pub(crate) fn sync(&mut self, id: &str, generation: i32, shares: &[(&str, &str)]) -> Token {
        let token = self.token();
        let share = |(id, share): &(&str, &str)| (text(id), Bytes::from((*share).to_owned()));
        let sync = Sync {
            sender: highwater_types::Principal::anonymous(),
            group: text("g"),
            member: identity(id),
            generation,
            protocol_type: Some(text("consumer")),
            protocol_name: Some(text("range")),
            assignments: shares.iter().map(share).collect(),
        };
        self.handle(Event::Sync(token, sync));
        token
    }

    pub(crate) fn synced(&mut self, token: Token) -> Result<Bytes, GroupError> {
        match self.responses.remove(&token) {
            Some(Response::Sync(response)) => response.map(|response| response.assignment),
            other => panic!("{token:?} has {other:?}"),
        }
    }

    pub(crate) fn heartbeat(&mut self, id: &str, generation: i32) -> Result<(), GroupError> {
        let token = self.token();
        let (group, member) = (text("g"), identity(id));
        self.handle(Event::Heartbeat(
            token,
            Heartbeat {
                group,
                member,
                generation,
                metadata: Arc::new(self.cluster.clone()),
            },
        ));
        match self.responses.remove(&token) {
            Some(Response::Heartbeat(response)) => response,
            other => panic!("{token:?} has {other:?}"),
        }
    }

    pub(crate) fn leave(&mut self, member: Identity) -> Result<(), GroupError> {
        let token = self.token();
        let leave = Leave {
            group: text("g"),
            members: vec![member],
        };
        self.handle(Event::Leave(token, leave));
        match self.responses.remove(&token) {
            Some(Response::Leave(results)) => results[0],
            other => panic!("{token:?} has {other:?}"),
        }
    }

    pub(crate) fn commit(&mut self, commit: Commit) -> Result<(), GroupError> {
        let token = self.token();
        self.handle(Event::Commit(token, commit));
        match self.responses.remove(&token) {
            Some(Response::Commit(results)) => results[0],
            other => panic!("{token:?} has {other:?}"),
        }
    }

    /// Commits `offset` for the topic `t` in the transaction of `producer`.
    pub(crate) fn commit_in(&mut self, producer: i64, offset: i64) {
        let token = self.token();
        let commit = Commit {
            transaction: Some(producer_of(producer)),
            ..commit("", -1, "t", offset)
        };
        self.handle(Event::Commit(token, commit));
    }

    pub(crate) fn end_transaction(&mut self, producer: i64, commit: bool) {
        let token = self.token();
        let end = EndTransaction {
            producer: producer_of(producer),
            commit,
            sequence: TransactionSequence {
                coordinator_epoch: 0,
                number: 1,
            },
        };
        self.handle(Event::EndTransaction(token, end));
    }

    pub(crate) fn offset(&self, topic: &str) -> Option<i64> {
        self.coordinator
            .offset("g", topic, 0)
            .map(|committed| committed.offset)
    }

    pub(crate) fn state(&self) -> GroupState {
        let group = self.coordinator.list().find(|it| &*it.group == "g");
        group.map_or(GroupState::Dead, |group| group.state)
    }

    /// Creates a stable group with one dynamic member; returns the member id and the generation.
    pub(crate) fn stable(&mut self) -> (String, i32) {
        let token = self.join(join(""));
        let response = self.joined(token);
        assert_eq!(response.error, None);
        let id = response.member_id.to_string();
        let token = self.sync(&id, response.generation, &[(&id, "all")]);
        assert_eq!(self.synced(token), Ok(Bytes::from("all")));
        (id, response.generation)
    }
}
