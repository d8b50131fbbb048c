//! Turns the wills that the session coordinator finds due into one batch for each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_broker::access::{self, Router};
use highwater_broker::{Broker, Security};
use highwater_coordinator::sessions::{PreparedWills, Will};
use highwater_metadata::acl::{Operation, ResourceType};
use highwater_record::{BatchBuilder, Flags, HeadersBuilder};
use highwater_runtime::{LogLimiter, debug, error, warn};
use highwater_types::{SessionKey, TopicId, TopicIdPartition};

use super::Sessions;
use super::format::{StoredWill, decode_will};
use super::superseded::{self, Candidate};
use crate::context::authorization;
use crate::mapping::routes::Routes;
use crate::mapping::{OwnedPublish, topics};
use crate::publish::RecordEncoder;

/// The target of corrupt, denied and superseded wills. They are dropped, as for a deleted topic.
const NO_PARTITION: TopicIdPartition = TopicIdPartition::new(TopicId::NONE, 0);

/// Wills with their session keys and users, by target.
type Groups<'a> = BTreeMap<Option<TopicIdPartition>, Vec<(&'a SessionKey, String, OwnedPublish)>>;

/// Prepares the rounds of wills of this broker's coordinators.
#[derive(Default)]
pub(super) struct WillPublisher {
    missing_log: LogLimiter,
}

impl WillPublisher {
    /// Handles `Call::PrepareWills`. After `None`, retry.
    pub(super) async fn prepare(
        &self,
        (broker, service): (&Arc<Broker>, &Sessions),
        wills: &[(SessionKey, Will)],
        busy: &[TopicIdPartition],
    ) -> Option<Vec<PreparedWills>> {
        let (runtime, settings) = (broker.runtime(), broker.settings().mqtt);
        let (mut prepared, mut headers) = (Vec::new(), HeadersBuilder::default());
        let current_epoch = || broker.metadata().state().routing().epoch();
        let (routing_epoch, mut groups) = loop {
            let epoch = current_epoch();
            let groups = self.route((broker, &service.security), wills).await;
            if epoch == current_epoch() {
                break (epoch, groups);
            }
        };
        let superseded = drop_superseded(broker, wills, busy, &mut groups).await;
        if superseded > 0 && !busy.contains(&NO_PARTITION) {
            runtime.mark("mqtt.will-superseded");
            service.counters.superseded_wills.add(superseded as u64);
        }
        for (target, wills) in groups {
            let keys = wills.iter().map(|&(key, ..)| key.clone()).collect();
            let mut batch = None;
            if let Some(partition) = target.filter(|it| !busy.contains(it)) {
                let producer = Some(service.rounds.take_producer(broker, partition).await?);
                let mut builder = BatchBuilder::new(Flags(Flags::ORIGIN_MQTT), 0, producer, 0);
                for (key, user, will) in &wills {
                    runtime.mark("mqtt.will");
                    debug!(
                        runtime,
                        client_id = key.client_id(),
                        "publishing the will of an MQTT client"
                    );
                    let encoder = RecordEncoder {
                        settings: &settings,
                        client_id: key.client_id(),
                        user,
                        routing_epoch,
                    };
                    encoder.push(
                        &will.as_publish(),
                        runtime.wall_ms(),
                        &mut headers,
                        &mut builder,
                    );
                }
                batch = Some(access::encode_batch(partition, &mut builder.finish()));
            }
            prepared.push(PreparedWills {
                keys,
                target,
                batch,
            });
        }
        Some(prepared)
    }

    /// Groups `wills` by their partitions, after one attempt to create each topic that is missing.
    async fn route<'a>(
        &self,
        (broker, security): (&Arc<Broker>, &Security),
        wills: &'a [(SessionKey, Will)],
    ) -> Groups<'a> {
        let (runtime, mut routes) = (broker.runtime(), Routes::new(broker));
        let (mut groups, mut missing) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
        for (key, will) in wills {
            let (target, (user, will)) = match decode_will(&will.message) {
                Ok(will) if !is_allowed((broker, security), key, &will).await => {
                    (Some(NO_PARTITION), Default::default())
                }
                Ok(StoredWill {
                    message: will,
                    user,
                    ..
                }) => {
                    if let Err(topic) = routes.route(&will.topic)
                        && missing.insert(Arc::clone(&topic))
                    {
                        topics::create(broker, &topic).await;
                        if broker.metadata().state().routing().is_moving_to(&topic) {
                            access::await_routing_epoch(broker, routes.epoch.next()).await;
                        }
                        routes = Routes::new(broker);
                    }
                    let warn = |topic: &Arc<str>| {
                        if self.missing_log.allows(runtime.mono()) {
                            warn!(
                                runtime,
                                topic = &**topic,
                                "MQTT wills wait for the topic {topic}, which cannot be created or written now; check it and `highwater map list`"
                            );
                        }
                    };
                    (
                        routes.route(&will.topic).inspect_err(warn).ok(),
                        (user, will),
                    )
                }
                Err(why) => {
                    error!(
                        runtime,
                        client_id = key.client_id(),
                        "dropping the will of an MQTT client: {why}"
                    );
                    (Some(NO_PARTITION), Default::default())
                }
            };
            groups.entry(target).or_default().push((key, user, will));
        }
        groups
    }
}

/// Whether the credentials of the client of `will` are not revoked, and its user may publish it.
/// Audits a denial.
async fn is_allowed(
    (broker, security): (&Arc<Broker>, &Security),
    key: &SessionKey,
    will: &StoredWill,
) -> bool {
    let who = security.identity(&will.user, will.host);
    let topic = &*will.message.topic;
    if super::revoked::is_revoked((broker, security), will).await {
        let resource = (ResourceType::MqttTopic.name(), topic);
        let reason = || "the credential with which this will was set is revoked".to_owned();
        security
            .audit()
            .denial(&who, Operation::Write.name(), resource, reason);
        return false;
    }
    who.is_exempt || {
        let acls = (security, &security.authorizer());
        authorization::may_publish(acls, (&who, key.client_id()), topic)
    }
}

/// Moves the superseded wills among `groups` to [`NO_PARTITION`], and returns their number. Those
/// for `busy` targets are checked when it is their turn. Undecided ones lose their target, and so wait.
async fn drop_superseded(
    broker: &Arc<Broker>,
    wills: &[(SessionKey, Will)],
    busy: &[TopicIdPartition],
    groups: &mut Groups<'_>,
) -> usize {
    let lost = wills.iter().filter(|(_, will)| will.can_be_superseded);
    let ends: BTreeMap<_, _> = lost.map(|(id, will)| (id, will.retained_end)).collect();
    let (router, mut dropped) = (Router::shared(Arc::clone(broker)), Vec::new());
    let mut waiting = Vec::new();
    for (target, wills) in groups.iter_mut() {
        let Some(target) = target.filter(|it| !busy.contains(it)) else {
            continue;
        };
        let candidates = wills.iter().filter_map(|&(key, _, ref will)| {
            Some(Candidate {
                key,
                name: &will.topic,
                from: *ends.get(key).filter(|_| will.retain)?,
            })
        });
        let candidates: Vec<_> = candidates.collect();
        let found = superseded::find(&router, target, &candidates).await;
        dropped.extend(wills.extract_if(.., |(key, ..)| found.superseded.contains(*key)));
        waiting.extend(wills.extract_if(.., |(key, ..)| found.undecided.contains(*key)));
    }
    groups.entry(None).or_default().extend(waiting);
    let count = dropped.len();
    groups
        .entry(Some(NO_PARTITION))
        .or_default()
        .extend(dropped);
    groups.retain(|_, wills| !wills.is_empty());
    count
}
