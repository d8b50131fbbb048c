//! The sender's side of the other cluster: requests and their outcomes.

use std::ops::RangeInclusive;
use std::time::Duration;

use highwater_protocol_admin::links::LinkProblem;
use highwater_types::{Offset, ProducerIdAndEpoch, plant};

use super::{PartitionPair, Sender};
use crate::push::arrival::Arrival;
use crate::push::chunk::Chunk;
use crate::push::destination::{Attempt, Destination, Effect};
use crate::push::outcome::{Failure, Outcome};
use crate::push::source::{Awaited, Stop};
use crate::push::target::{NO_LEADER, Target};

/// Destinations.
impl Sender {
    pub(super) fn add_destination(&mut self, pair: PartitionPair, destination: Destination) {
        let old = self.destinations.insert(pair, destination);
        assert!(
            old.is_none(),
            "{pair:?} has overtaken its inherited batches"
        );
        self.pairs_by_topic
            .entry(pair.remote.topic)
            .or_default()
            .insert(pair);
    }

    pub(super) fn remove_destinations(&mut self, pairs: Vec<PartitionPair>, now: Duration) {
        for pair in pairs {
            self.update(pair, now, Destination::clear);
            self.destinations.remove(&pair);
            let topic = pair.remote.topic;
            let of_topic = self.pairs_by_topic.get_mut(&topic).expect("it was added");
            of_topic.remove(&pair);
            if of_topic.is_empty() {
                self.pairs_by_topic.remove(&topic);
            }
        }
    }

    /// The keys of the destinations in `range`.
    pub(super) fn pairs(&self, range: RangeInclusive<PartitionPair>) -> Vec<PartitionPair> {
        self.destinations
            .range(range)
            .map(|(pair, _)| *pair)
            .collect()
    }

    pub(super) fn leader(&self, pair: PartitionPair) -> i32 {
        let target = self.targets.get(&pair.remote.topic);
        target.map_or(NO_LEADER, |target| target.leader(pair.remote.index))
    }
}

/// Requests.
impl Sender {
    /// Whether a partition waits for [`Sender::set_producer`].
    pub(in crate::push) fn needs_producer(&self) -> bool {
        !self.awaiting_producer.is_empty()
    }

    /// Sets a producer that has never been used.
    pub(in crate::push) fn set_producer(&mut self, producer: ProducerIdAndEpoch, now: Duration) {
        self.producer = Some(producer);
        self.producer_partitions.clear();
        let mut awaiting = std::mem::take(&mut self.awaiting_producer);
        awaiting.retain(|_, pairs| {
            while let Some(pair) = pairs.pop_first() {
                let has_taken = self.lacks_producer(pair) && self.take_producer(pair);
                self.schedule(pair, now);
                if has_taken {
                    break;
                }
            }
            !pairs.is_empty()
        });
        self.awaiting_producer = awaiting;
    }

    fn lacks_producer(&self, pair: PartitionPair) -> bool {
        (self.destinations.get(&pair))
            .is_some_and(|destination| destination.producer.is_none() && destination.has_records())
    }

    /// Gives the current producer to the destination `pair`, unless its remote partition has had it.
    fn take_producer(&mut self, pair: PartitionPair) -> bool {
        plant!("link-shares-producer" => self.producer_partitions.clear());
        let is_unused = self.producer.is_some() && self.producer_partitions.insert(pair.remote);
        if is_unused {
            let destination = self.destinations.get_mut(&pair).expect("it has records");
            destination.producer = self.producer;
        }
        is_unused
    }

    /// When the next backoff ends.
    pub(in crate::push) fn next_retry(&self) -> Option<Duration> {
        self.retries.first().map(|(at, _)| *at)
    }

    /// Ends the backoffs that have passed, and returns the brokers for which there may be a request.
    pub(in crate::push) fn poll(&mut self, now: Duration) -> Vec<i32> {
        while self.next_retry().is_some_and(|at| at <= now)
            && let Some((_, pair)) = self.retries.pop_first()
        {
            self.update(pair, now, |destination, _| {
                if destination.is_blocked && !destination.is_awaited && !destination.has_records() {
                    destination.recover();
                }
            });
        }
        self.fail_scheduled(NO_LEADER, now, |target| {
            let problem = target.and_then(|target| target.problem.clone());
            let no_leader = || LinkProblem::passing("a remote partition has no leader");
            Failure {
                problem: problem.unwrap_or_else(no_leader),
                is_unreachable: false,
            }
        });
        self.scheduled.leaders()
    }

    /// The batches of the next request to `broker`, which is connected: one or none for each
    /// remote partition, and about `len_max` bytes before compression. Also returns whether a second
    /// batch for a remote partition was left out.
    pub(in crate::push) fn next_request(
        &mut self,
        broker: i32,
        mut len_max: usize,
        now: Duration,
    ) -> (Vec<(PartitionPair, Attempt)>, bool) {
        let (mut request, mut is_partial) = (Vec::new(), false);
        let mut turn_count = self.scheduled.remote_count(broker);
        while len_max > 0 && turn_count > 0 {
            let (pair, has_more) = self.scheduled.pop(broker).expect("a turn is left");
            let attempt = self.next_attempt(pair, broker, len_max, now);
            if attempt.is_some() && has_more {
                is_partial = true;
                self.scheduled.end_turn(broker);
            }
            turn_count -= usize::from(attempt.is_some() || !has_more);
            if let Some(attempt) = attempt {
                len_max = len_max.saturating_sub(attempt.chunks.iter().map(Chunk::len).sum());
                request.push((pair, attempt));
            }
        }
        for (pair, _) in &request {
            self.schedule(*pair, now);
        }
        (request, is_partial)
    }

    /// The next batch of `pair`, which was taken from the schedule of `broker`.
    fn next_attempt(
        &mut self,
        pair: PartitionPair,
        broker: i32,
        len_max: usize,
        now: Duration,
    ) -> Option<Attempt> {
        if !self.unschedule(pair, broker, now) {
            return None;
        }
        if self.lacks_producer(pair) && !self.take_producer(pair) {
            let awaiting = self.awaiting_producer.entry(pair.remote);
            awaiting.or_default().insert(pair);
            return None;
        }
        self.serial += 1;
        let id = self.serial;
        let destination = self.destinations.get_mut(&pair).expect("it has work");
        if let Some(query) = destination.begin_lookup(id, self.wall_ms) {
            self.lookups.push((pair, query));
            return None;
        }
        let target = self.targets.get(&pair.remote.topic);
        let batch_len_max = len_max.min(target.map_or(len_max, |it| it.batch_len_max));
        self.change(pair, now, |destination, _| {
            destination.next_attempt(id, batch_len_max, now)
        })?
    }

    /// Records the outcome of the attempt `id`.
    pub(in crate::push) fn complete(
        &mut self,
        pair: PartitionPair,
        id: u64,
        outcome: Outcome,
        now: Duration,
    ) {
        self.update(pair, now, |destination, effects| {
            destination.complete(id, outcome, now, effects);
        });
    }

    /// Records that the attempt `id` is at the remote `offset`, before its outcome.
    pub(in crate::push) fn on_appended(&mut self, pair: PartitionPair, id: u64, offset: Offset) {
        if let Some(destination) = self.destinations.get_mut(&pair) {
            destination.on_appended(id, offset);
        }
    }

    /// Records the result of the lookup `id`. Returns how many records may now be repeated.
    pub(in crate::push) fn complete_lookup(
        &mut self,
        pair: PartitionPair,
        id: u64,
        arrival: &Arrival,
        now: Duration,
    ) -> usize {
        let mut count = 0;
        self.update(pair, now, |destination, effects| {
            count = destination.complete_lookup(id, arrival, now, effects);
        });
        count
    }

    /// Records that no connection to `broker` could be opened.
    pub(in crate::push) fn fail_broker(&mut self, broker: i32, failure: &Failure, now: Duration) {
        self.fail_scheduled(broker, now, |_| failure.clone());
    }

    /// Records that all connections were closed. Every partition is retried at once.
    pub(in crate::push) fn disconnect(&mut self, failure: &Failure, now: Duration) {
        for pair in Vec::from_iter(self.destinations.keys().copied()) {
            self.update(pair, now, |destination, effects| {
                for id in Vec::from_iter(destination.in_flight()) {
                    destination.complete(id, Outcome::Unknown(failure.clone()), now, effects);
                }
                destination.arrival.cancel();
                destination.retry_at = now;
            });
        }
        for target in self.targets.values_mut() {
            target.retry_at = now;
        }
    }

    /// Why a broker for which there are records does not respond.
    pub(in crate::push) fn unreachable(&self) -> Option<&LinkProblem> {
        let destinations = self.destinations.values();
        let mut failures = destinations.filter_map(|destination| destination.failure.as_ref());
        Some(&failures.find(|failure| failure.is_unreachable)?.problem)
    }

    fn fail_scheduled(
        &mut self,
        broker: i32,
        now: Duration,
        failure: impl Fn(Option<&Target>) -> Failure,
    ) {
        while let Some((pair, _)) = self.scheduled.pop(broker) {
            // Otherwise the outcome from its earlier leader schedules it again.
            if self.unschedule(pair, broker, now)
                && self.destinations[&pair].in_flight().next().is_none()
            {
                let failure = failure(self.targets.get(&pair.remote.topic));
                self.update(pair, now, |destination, effects| {
                    destination.fail(failure, now, effects);
                });
            }
        }
    }

    /// Records that `pair` has left the schedule of `broker`. Returns whether it still has work for that.
    fn unschedule(&mut self, pair: PartitionPair, broker: i32, now: Duration) -> bool {
        self.destinations.get_mut(&pair).is_some_and(|destination| {
            let leader = destination
                .scheduled_for
                .take_if(|leader| *leader == broker);
            leader.is_some() && destination.has_work(now) && !self.sources[&pair.source].is_paused
        })
    }

    pub(super) fn schedule(&mut self, pair: PartitionPair, now: Duration) {
        let leader = self.leader(pair);
        if let Some(destination) = self.destinations.get_mut(&pair)
            && destination.has_work(now)
            && destination.scheduled_for.replace(leader) != Some(leader)
        {
            self.scheduled.push(leader, pair);
        }
    }

    /// [`Sender::change`], after which the partition is scheduled if it has work.
    pub(super) fn update(
        &mut self,
        pair: PartitionPair,
        now: Duration,
        change: impl FnOnce(&mut Destination, &mut Vec<Effect>),
    ) {
        self.change(pair, now, change);
        self.schedule(pair, now);
    }

    /// Runs `change` on the partition if it is known, and applies the effects.
    fn change<T>(
        &mut self,
        pair: PartitionPair,
        now: Duration,
        change: impl FnOnce(&mut Destination, &mut Vec<Effect>) -> T,
    ) -> Option<T> {
        let destination = self.destinations.get_mut(&pair)?;
        let mut effects = Vec::new();
        self.blocked_len -= destination.blocked_len();
        let result = change(destination, &mut effects);
        destination.check();
        self.blocked_len += destination.blocked_len();
        if !destination.is_blocked && std::mem::take(&mut destination.is_awaited) {
            self.wake(pair.source);
        }
        for effect in effects {
            self.apply(pair, effect, now);
        }
        Some(result)
    }

    fn apply(&mut self, pair: PartitionPair, effect: Effect, now: Duration) {
        let (topic, index) = (pair.remote.topic, pair.slot);
        match effect {
            Effect::Acknowledged(chunk) => {
                self.acknowledged_count += chunk.record_count as u64;
                if let Some(source) =
                    self.release_held(pair.source.topic, chunk.source, chunk.len())
                {
                    source.acknowledge(index, &chunk);
                    self.wake(pair.source);
                }
            }
            Effect::Dropped(chunk) => self.on_dropped(pair, &chunk),
            Effect::Stopped(stop) => {
                self.marks.push("link.push-record-rejected");
                self.source_mut(pair.source).stop_at(Stop {
                    remote_partition: index,
                    ..stop
                });
                if let Some(offset) = self.source_mut(pair.source).skippable_stop() {
                    // If it is in flight again, its next rejection skips it.
                    _ = self.skip(pair.source, offset);
                }
            }
            Effect::TooLarge(len) => {
                let target = self.targets.entry(topic).or_default();
                target.batch_len_max = target.batch_len_max.min(len / 2);
            }
            Effect::Abandoned(producer) => {
                self.marks.push("link.push-producer-abandoned");
                self.producer.take_if(|current| *current == producer);
            }
            Effect::Failed => {
                let retry_at = self.destinations[&pair].retry_at;
                self.retries.insert((retry_at, pair));
                self.want_topic(topic, now);
            }
            Effect::Mark(event) => self.marks.push(event),
        }
    }

    fn on_dropped(&mut self, pair: PartitionPair, chunk: &Chunk) {
        let is_blocked = self.destinations[&pair].is_blocked;
        let Some(source) = self.release_held(pair.source.topic, chunk.source, chunk.len()) else {
            return;
        };
        source.rewind(pair.slot, chunk);
        if is_blocked {
            source.awaits = Some(Awaited::Partition(pair.slot));
            self.destinations
                .get_mut(&pair)
                .expect("it is blocked")
                .is_awaited = true;
        } else {
            self.wake(pair.source);
        }
    }
}
