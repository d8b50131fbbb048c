//! A member's share session with one broker, and the records that it has acquired there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_protocol_kafka::message::share::{
    PartitionData, ShareAcknowledgeRequest, ShareFetchRequest,
};
use highwater_sim_runtime::chance;
use highwater_testbed::ClientError;
use highwater_types::TopicId;
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request;
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};

use super::history::{Acknowledgement, Delivery};
use super::member::Member;
use super::plan::SHARE_GROUP;
use super::{ShareGroup, check, place_of, plan_of, succeeded};
use crate::client::records::decode;
use crate::client::wire;
use crate::exec;
use crate::history::TopicPartition;
use crate::plan::one_of;
use crate::run::Run;

const FINAL_EPOCH: i32 = -1;

/// SHARE_SESSION_NOT_FOUND and INVALID_SHARE_SESSION_EPOCH.
const SESSION_ERRORS: [i16; 2] = [122, 123];

/// INVALID_RECORD_STATE, and INVALID_REQUEST for an offset that a new load has not delivered yet.
const LOCK_ERRORS: [i16; 2] = [121, 42];

const LOAD_EVENT: &str = "share-group.loaded";

/// The acknowledgements of one request, in offset order.
type Acknowledgements = BTreeMap<TopicPartition, Vec<(Held, Acknowledgement)>>;

/// After any failure, the member forgets the session with its records, and opens a new one.
pub(super) struct Session {
    broker: u8,
    epoch: i32,
    partitions: BTreeSet<TopicPartition>,
    held: BTreeMap<(TopicPartition, i64), Held>,
}

struct Held {
    delivery: Delivery,
    processed_at: Duration,
}

impl Session {
    pub fn new(broker: u8) -> Self {
        Self {
            broker,
            epoch: 0,
            partitions: BTreeSet::new(),
            held: BTreeMap::new(),
        }
    }

    /// Fetches and processes records of `places`. Returns whether the session is still open.
    pub async fn poll(
        &mut self,
        member: &mut Member,
        places: BTreeSet<TopicPartition>,
    ) -> Result<bool, ClientError> {
        let is_open = self.fetch(member, places).await?;
        if !is_open || self.held.is_empty() {
            return Ok(is_open);
        }
        if !member.is_draining() {
            exec::sleep(member.up_to(member.plan.pause_max)).await;
            if chance(&mut member.rng, 500) {
                // The next ShareFetch request has the acknowledgements.
                return Ok(true);
            }
        }
        self.acknowledge(member).await
    }

    /// Acknowledges the processed records, and so releases the others.
    pub async fn close(mut self, member: &mut Member) -> Result<(), ClientError> {
        self.epoch = FINAL_EPOCH;
        self.acknowledge(member).await.map(drop)
    }

    async fn fetch(
        &mut self,
        member: &mut Member,
        places: BTreeSet<TopicPartition>,
    ) -> Result<bool, ClientError> {
        let run = &*member.run.clone();
        let mut acks = self.take_acknowledgements(member);
        let request = self.fetch_request(member, &places, &acks);
        self.partitions = places;
        let count_unanswered = |change| {
            for place in &self.partitions {
                run.state::<ShareGroup>()
                    .with(*place, |it| it.unanswered_fetches += change);
            }
        };
        let (sent, load_count) = (exec::now(), run.marks.count(LOAD_EVENT));
        count_unanswered(1);
        let response = member
            .route
            .call(self.broker, member.plan.version, &request)
            .await;
        if member.route.unanswered_since(sent).is_none() {
            count_unanswered(-1);
        }
        let response = response?;
        if !self.continues(member, "ShareFetch", response.error_code) {
            return Ok(false);
        }
        let load_count = Some(load_count).filter(|it| *it == run.marks.count(LOAD_EVENT));
        for topic in response.responses {
            for part in topic.partitions {
                let place = place_of(
                    run,
                    TopicId::from_uuid(topic.topic_id),
                    part.partition_index,
                )?;
                // Even an empty result means that the first start offset is stored.
                if part.error_code == 0
                    && !acks.contains_key(&place)
                    && let Some(end) = run.cluster.log_end_as_leader(self.broker, place)
                {
                    run.state::<ShareGroup>()
                        .with(place, |it| it.on_started_by(end));
                }
                self.on_acknowledged(
                    member,
                    &mut acks,
                    (place, part.acknowledge_error_code),
                    sent,
                );
                self.on_fetched(member, place, &part, (sent, load_count))?;
            }
        }
        all_answered(&acks).map(|()| true)
    }

    fn fetch_request(
        &self,
        member: &mut Member,
        places: &BTreeSet<TopicPartition>,
        acks: &Acknowledgements,
    ) -> ShareFetchRequest {
        let listed = Vec::from_iter(BTreeSet::from_iter(
            places
                .difference(&self.partitions)
                .chain(acks.keys())
                .copied(),
        ));
        let partition = |place: &TopicPartition| {
            let batches = batches(acks, *place).map(|it| {
                share_fetch_request::AcknowledgementBatch::default()
                    .with_first_offset(it.first_offset)
                    .with_last_offset(it.last_offset)
                    .with_acknowledge_types(it.acknowledge_types)
            });
            FetchPartition::default()
                .with_partition_index(place.partition)
                .with_acknowledgement_batches(batches.collect())
        };
        let topics = by_topic(&member.run, &listed, partition).map(|(id, partitions)| {
            FetchTopic::default()
                .with_topic_id(id.uuid())
                .with_partitions(partitions)
        });
        // Acknowledging records of a partition adds it to the session again.
        let unwanted = self
            .partitions
            .iter()
            .chain(acks.keys())
            .filter(|it| !places.contains(it));
        let unwanted = Vec::from_iter(BTreeSet::from_iter(unwanted.copied()));
        let forgotten =
            by_topic(&member.run, &unwanted, |it| it.partition).map(|(id, partitions)| {
                ForgottenTopic::default()
                    .with_topic_id(id.uuid())
                    .with_partitions(partitions)
            });
        let request = ShareFetchRequest {
            group_id: Some(wire::group(SHARE_GROUP)),
            member_id: Some(wire::text(&member.id)),
            share_session_epoch: self.epoch,
            is_renew_ack: has_renewal(acks),
            topics: topics.collect(),
            forgotten_topics_data: forgotten.collect(),
            ..ShareFetchRequest::default()
        };
        // A request that renews locks must not ask for records (KIP-1222).
        if request.is_renew_ack {
            return request;
        }
        let has_backlog =
            member.is_draining() && exec::now() < member.acquired_at + Duration::from_secs(1);
        let rng = &mut member.rng;
        ShareFetchRequest {
            max_wait_ms: if has_backlog {
                10
            } else {
                one_of(rng, &[0, 50, 300])
            },
            min_bytes: one_of(rng, &[1, 1, 1, 2_000]),
            max_bytes: one_of(rng, &[300, 20_000, 1 << 20, 1 << 20]),
            max_records: one_of(rng, &[1, 10, 500, 500]),
            batch_size: one_of(rng, &[1, 500]),
            share_acquire_mode: (member.plan.version > 1 && chance(rng, 500)).into(),
            ..request
        }
    }

    async fn acknowledge(&mut self, member: &mut Member) -> Result<bool, ClientError> {
        let mut acks = self.take_acknowledgements(member);
        let places = Vec::from_iter(acks.keys().copied());
        let partition = |place: &TopicPartition| {
            AcknowledgePartition::default()
                .with_partition_index(place.partition)
                .with_acknowledgement_batches(batches(&acks, *place).collect())
        };
        let topics = by_topic(&member.run, &places, partition).map(|(id, partitions)| {
            AcknowledgeTopic::default()
                .with_topic_id(id.uuid())
                .with_partitions(partitions)
        });
        let request = ShareAcknowledgeRequest {
            group_id: Some(wire::group(SHARE_GROUP)),
            member_id: Some(wire::text(&member.id)),
            share_session_epoch: self.epoch,
            is_renew_ack: has_renewal(&acks),
            topics: topics.collect(),
        };
        let sent = exec::now();
        let response = member
            .route
            .call(self.broker, member.plan.version, &request)
            .await?;
        if !self.continues(member, "ShareAcknowledge", response.error_code) {
            return Ok(false);
        }
        for topic in response.responses {
            for part in topic.partitions {
                let place = place_of(
                    &member.run,
                    TopicId::from_uuid(topic.topic_id),
                    part.partition_index,
                )?;
                self.on_acknowledged(member, &mut acks, (place, part.error_code), sent);
            }
        }
        all_answered(&acks).map(|()| true)
    }

    /// Decides on the records that are processed by now, and sometimes renews the others.
    fn take_acknowledgements(&mut self, member: &mut Member) -> Acknowledgements {
        let renews = member.plan.version > 1 && self.epoch > 0 && chance(&mut member.rng, 200);
        let (now, is_draining) = (exec::now(), member.is_draining());
        let mut acks = Acknowledgements::new();
        for ((place, _), held) in self
            .held
            .extract_if(.., |_, it| is_draining || renews || it.processed_at <= now)
        {
            let kind = match () {
                () if is_draining => Acknowledgement::Accept,
                () if held.processed_at > now => Acknowledgement::Renew,
                () if chance(&mut member.rng, 10 * member.plan.release_percent) => {
                    Acknowledgement::Release
                }
                () if chance(&mut member.rng, 50) => Acknowledgement::Reject,
                () => Acknowledgement::Accept,
            };
            member
                .run
                .state::<ShareGroup>()
                .with(place, |it| it.on_acknowledgement_sent(&held.delivery, kind));
            acks.entry(place).or_default().push((held, kind));
        }
        acks
    }

    /// Takes the top-level error `code` of a response, and returns whether the session continues.
    fn continues(&mut self, member: &Member, api: &str, code: i16) -> bool {
        if code != 0 {
            member.route.log(format!(
                "{api} on broker {} in epoch {}: error {code}",
                self.broker, self.epoch
            ));
        }
        self.epoch += 1;
        succeeded(&member.run, api, code, &SESSION_ERRORS)
    }

    /// Removes the acknowledgements of `place`, which were `sent` then, and got the error `code`.
    fn on_acknowledged(
        &mut self,
        member: &Member,
        acks: &mut Acknowledgements,
        (place, code): (TopicPartition, i16),
        sent: Duration,
    ) {
        let (run, now) = (&*member.run, exec::now());
        let Some(acks) = acks.remove(&place) else {
            return;
        };
        let runs = acks.chunk_by(|one, next| one.1 == next.1 && follows(&one.0, &next.0));
        let runs = runs.map(|it| {
            format!(
                "{:?} {}-{}",
                it[0].1,
                it[0].0.delivery.offset,
                it[it.len() - 1].0.delivery.offset
            )
        });
        let what = format!(
            "{place}: {} on broker {}",
            Vec::from_iter(runs).join(", ").to_lowercase(),
            self.broker
        );
        member.route.log(format!("{what}, error {code}"));
        let is_applied = succeeded(run, &what, code, &LOCK_ERRORS);
        for (mut held, kind) in acks {
            let offset = held.delivery.offset;
            if is_applied {
                run.state::<ShareGroup>()
                    .with(place, |it| it.on_acknowledged(&held.delivery, kind, now));
                run.marks.add(match kind {
                    Acknowledgement::Accept => "workload.share-accepted",
                    Acknowledgement::Release => "workload.share-released",
                    Acknowledgement::Reject => "workload.share-rejected",
                    Acknowledgement::Renew => "workload.share-renewed",
                });
            }
            if is_applied && kind == Acknowledgement::Renew {
                // A late renewal also succeeds if another member has moved the start offset past it.
                if now < held.delivery.locked.end {
                    held.delivery.locked.end = lock_end(run, sent);
                }
                self.held.insert((place, offset), held);
            } else if let Err(failure) = run
                .state::<ShareGroup>()
                .with(place, |it| it.on_held(held.delivery, sent))
            {
                run.fail(failure.about(place.at(offset)));
            }
        }
    }

    fn on_fetched(
        &mut self,
        member: &mut Member,
        place: TopicPartition,
        part: &PartitionData,
        (sent, load_count): (Duration, Option<u64>),
    ) -> Result<(), ClientError> {
        let (run, broker, code, now) = (
            &*member.run.clone(),
            self.broker,
            part.error_code,
            exec::now(),
        );
        let what = format!("{place}: ShareFetch on broker {broker}");
        if !succeeded(run, &what, code, &[]) {
            member.route.log(format!("{what}, error {code}"));
            member.route.on_partition_error(place, code);
            return Ok(());
        }
        let malformed = |why| ClientError::Malformed(format!("{what}: {why}"));
        let mut records = decode(part.records.0.concat().into())
            .map_err(malformed)?
            .into_iter();
        let stall = member.up_to(2 * plan_of(run).lock_duration);
        let ranges = part.acquired_records.iter().map(|it| {
            format!(
                "{}-{} (delivery {})",
                it.first_offset, it.last_offset, it.delivery_count
            )
        });
        if ranges.len() > 0 {
            member.acquired_at = now;
            member.route.log(format!(
                "{what} acquired {}",
                Vec::from_iter(ranges).join(", ")
            ));
        }
        for range in &part.acquired_records {
            for offset in range.first_offset..=range.last_offset {
                let record = records.find(|it| it.offset == offset);
                let record = record.ok_or_else(|| {
                    malformed(format!("the acquired offset {offset} has no record"))
                })?;
                let delivery = Delivery {
                    place,
                    offset,
                    timestamp: record.timestamp,
                    count: range.delivery_count,
                    member: member.number,
                    broker,
                    sent,
                    locked: now..lock_end(run, sent),
                    load_count,
                };
                check::delivery(run, &delivery, record);
                let stalls = chance(&mut member.rng, 10 * member.plan.stall_percent);
                let processed_at = now + stall * u32::from(stalls);
                self.held.insert(
                    (place, offset),
                    Held {
                        delivery,
                        processed_at,
                    },
                );
            }
        }
        Ok(())
    }
}

/// The earliest end of a lock whose request was `sent` then. The broker's clock may be 1 % fast.
fn lock_end(run: &Run, sent: Duration) -> Duration {
    sent + plan_of(run).lock_duration * 99 / 100
}

fn follows(one: &Held, next: &Held) -> bool {
    one.delivery.offset + 1 == next.delivery.offset
}

fn has_renewal(acks: &Acknowledgements) -> bool {
    acks.values()
        .flatten()
        .any(|it| it.1 == Acknowledgement::Renew)
}

fn all_answered(remaining: &Acknowledgements) -> Result<(), ClientError> {
    let omitted =
        |place| ClientError::Malformed(format!("the acknowledgements of {place} have no result"));
    remaining.keys().next().map(omitted).map_or(Ok(()), Err)
}

/// A batch for each run of consecutive offsets, with one type for all of them or one for each.
fn batches(
    acks: &Acknowledgements,
    place: TopicPartition,
) -> impl Iterator<Item = AcknowledgementBatch> {
    let runs = acks
        .get(&place)
        .into_iter()
        .flat_map(|it| it.chunk_by(|one, next| follows(&one.0, &next.0)));
    runs.map(|run| {
        let (first, is_uniform) = (
            run[0].0.delivery.offset,
            run.iter().all(|it| it.1 == run[0].1),
        );
        let types = run
            .iter()
            .map(|it| it.1 as i8)
            .take(if is_uniform { 1 } else { run.len() });
        AcknowledgementBatch::default()
            .with_first_offset(first)
            .with_last_offset(first + run.len() as i64 - 1)
            .with_acknowledge_types(types.collect())
    })
}

/// Groups the entries for the ascending `places` by topic.
fn by_topic<T>(
    run: &Run,
    places: &[TopicPartition],
    entry: impl Fn(&TopicPartition) -> T,
) -> impl Iterator<Item = (TopicId, Vec<T>)> {
    places
        .chunk_by(|one, next| one.topic == next.topic)
        .map(move |places| {
            let (id, _) = run.cluster.topic_id(&places[0].topic_name());
            (
                id.expect("the topics of the plan exist"),
                places.iter().map(&entry).collect(),
            )
        })
}
