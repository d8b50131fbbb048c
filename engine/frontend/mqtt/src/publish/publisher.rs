//! Appends the publishes of all connections of a core, through one writer per partition.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_broker::access::{
    self, DeliveryFailed, Fencing, PartitionWriter, Receipt, Reroute, Router,
};
use highwater_metadata::acl::Identity;
use highwater_metadata::settings::MqttSettings;
use highwater_protocol_mqtt::{Publish, ReasonCode};
use highwater_record::{BatchBuilder, Flags, HeadersBuilder, MqttFields, NewRecord, StagedBatch};
use highwater_runtime::task::{Semaphore, timeout};
use highwater_runtime::{Table, interval};
use highwater_types::{FenceEpoch, MemoryKind, RoutingEpoch, SessionKey, TopicIdPartition, plant};

use super::fair_writer::FairWriter;
use crate::context::MqttContext;
use crate::context::authorization::session_key;
use crate::context::registry::ClientRegistry;
use crate::mapping::routes::Routes;
use crate::mapping::{self, topics};

/// How long a fenced batch waits for the metadata that its leader has, or for the readmission.
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);

/// A core's writers for the mapped topics.
pub(crate) struct Publisher {
    ctx: Arc<MqttContext>,
    router: Rc<Router>,
    registry: ClientRegistry,
    /// The result of the last [`Publisher::update_admitted`].
    admitted: Cell<FenceEpoch>,
    /// See [`Publisher::begin_retaining`].
    retaining: RefCell<BTreeSet<SessionKey>>,
    state: RefCell<State>,
    topic_creation: Semaphore,
    pub(super) round_memory: Table,
    core_count: usize,
}

#[derive(Default)]
struct State {
    current: Writers,
    /// The writers of earlier epochs that may have uncommitted batches.
    retired: Vec<Writers>,
    /// The versions of the metadata and of the catalog that `current` reflects.
    versions: Option<(u64, u64)>,
    headers: HeadersBuilder,
}

/// The writers of one routing epoch and fence epoch. A writer is started by its first record.
#[derive(Default)]
struct Writers {
    routes: Routes,
    admitted: FenceEpoch,
    by_partition: BTreeMap<TopicIdPartition, FairWriter>,
}

/// Why a message was not taken. The caller waits, then publishes it again.
/// See [`Publisher::begin_retaining`].
pub(crate) struct Retaining(Rc<Publisher>, SessionKey);

impl Drop for Retaining {
    fn drop(&mut self) {
        self.0.retaining.borrow_mut().remove(&self.1);
    }
}

pub(crate) enum Blocked {
    /// Too many bytes are uncommitted, or the message must not overtake this batch; wait for it.
    Backpressure(Receipt),
    /// This topic does not exist, or cannot be written yet; create it, or wait for it.
    NoTopic(Arc<str>),
    /// The principal has its share of the memory for QoS 2 publishes; wait for a moment.
    NoMemory,
}

impl Publisher {
    pub(crate) fn new(
        ctx: &Arc<MqttContext>,
        registry: &ClientRegistry,
        router: &Rc<Router>,
    ) -> Rc<Self> {
        Rc::new(Self {
            ctx: Arc::clone(ctx),
            router: Rc::clone(router),
            registry: registry.clone(),
            admitted: Cell::default(),
            retaining: RefCell::default(),
            state: RefCell::default(),
            topic_creation: Semaphore::new(1),
            core_count: ctx.broker.settings().memory.threads,
            round_memory: Table::new(MemoryKind::MqttPublishes, ctx.broker.limit_monitor()),
        })
    }

    /// Adds `publish`, whose topic alias is resolved, to the open batch of its partition.
    ///
    /// # Errors
    /// [`Blocked`].
    pub(crate) fn publish(
        self: &Rc<Self>,
        (who, client_id): (&Identity, &str),
        publish: &Publish<'_>,
    ) -> Result<Receipt, Blocked> {
        let state = &mut *self.refreshed();
        let partition = state.route(publish.topic).map_err(Blocked::NoTopic)?;
        if !state.retired.is_empty()
            && let Some(earlier) = state.retired_batch(publish.topic)
        {
            return Err(Blocked::Backpressure(earlier));
        }
        let encoder = RecordEncoder {
            settings: &self.ctx.settings,
            client_id,
            user: who.user(),
            routing_epoch: state.current.routes.epoch,
        };
        let writer_count = self.core_count * state.current.by_partition.len().max(1);
        let writer = self.writer(&mut state.current, partition);
        let (broker, headers) = (&self.ctx.broker, &mut state.headers);
        let push = |batch: &mut BatchBuilder| {
            encoder.push(publish, broker.runtime().wall_ms(), headers, batch)
        };
        writer
            .push(who.owner(), writer_count, broker.limit_monitor(), push)
            .map_err(Blocked::Backpressure)
    }

    /// Gives the publishes from now on the fence epoch up to which the connections are admitted, and
    /// returns it. When it changes, a connection must check [`Publisher::replaced`] before it publishes.
    #[inline]
    pub(crate) fn update_admitted(&self) -> FenceEpoch {
        let admitted = self.registry.admitted();
        if self.admitted.replace(admitted) != admitted {
            self.state.borrow_mut().versions = None;
            for key in self.retaining.borrow().iter() {
                self.ctx.broker.runtime().mark("mqtt.retained-while-fenced");
                self.registry.replace(key, ReasonCode::SERVER_BUSY);
            }
        }
        admitted
    }

    /// Records that a connection has an uncommitted retained publish, until the result is dropped. If this
    /// broker is fenced meanwhile, the connection counts as replaced: its client may have set a newer
    /// value under another client id.
    pub(crate) fn begin_retaining(self: &Rc<Self>, key: SessionKey) -> Box<Retaining> {
        self.retaining.borrow_mut().insert(key.clone());
        Box::new(Retaining(Rc::clone(self), key))
    }

    /// See [`ClientRegistry::replaced`].
    #[cold]
    pub(crate) fn replaced(&self, client_id: &str, user: &str) -> Option<ReasonCode> {
        self.registry.replaced(&session_key(client_id.into(), user))
    }

    /// Waits until one of the epochs is outdated for which a leader has fenced a batch.
    pub(super) async fn await_newer(&self, routing: RoutingEpoch, admitted: FenceEpoch) {
        let broker = &self.ctx.broker;
        while self.registry.admitted() == admitted {
            let routed = access::await_routing_epoch(broker, routing.next());
            if timeout(broker.runtime(), interval::RETRY, routed).await == Some(true) {
                return;
            }
        }
    }

    /// See [`Routes::is_exposed`].
    #[inline]
    pub(crate) fn is_exposed(&self, topic: &str) -> bool {
        self.refreshed().current.routes.is_exposed(topic)
    }

    /// See [`Routes::is_mirrored`].
    #[inline]
    pub(crate) fn is_mirrored(&self, topic: &str) -> bool {
        self.refreshed().current.routes.is_mirrored(topic)
    }

    /// Waits until all `names` have a partition, and returns these with the current routing epoch.
    ///
    /// # Errors
    /// The Kafka topic that did not become writable in time.
    pub(super) async fn route_all(
        &self,
        names: &[&str],
    ) -> Result<(RoutingEpoch, Vec<TopicIdPartition>), Arc<str>> {
        loop {
            let topic = {
                let mut state = self.refreshed();
                match names.iter().map(|name| state.route(name)).collect() {
                    Ok(partitions) => return Ok((state.current.routes.epoch, partitions)),
                    Err(topic) => topic,
                }
            };
            if !topics::ensure_target(&self.ctx.broker, &self.topic_creation, &topic).await {
                return Err(topic);
            }
        }
    }

    #[inline]
    fn writer<'a>(
        self: &Rc<Self>,
        writers: &'a mut Writers,
        partition: TopicIdPartition,
    ) -> &'a mut FairWriter {
        let (epoch, admitted) = (writers.routes.epoch, writers.admitted);
        writers.by_partition.entry(partition).or_insert_with(|| {
            let publisher = Rc::downgrade(self);
            let reroute: Reroute = Box::new(move |batch| {
                let publisher = publisher.upgrade();
                Box::pin(async move {
                    let publisher = publisher.ok_or(DeliveryFailed)?;
                    publisher.reroute(batch, epoch, admitted).await
                })
            });
            let inner = PartitionWriter::with_fencing(
                &self.router,
                partition,
                Flags(Flags::ORIGIN_MQTT),
                Some(Fencing { admitted, reroute }),
            );
            FairWriter::new(inner, self.ctx.broker.limit_monitor())
        })
    }

    /// Stores the records of `batch`, which was fenced for one of its epochs, with the current ones.
    /// Drops those of replaced connections, which acknowledge nothing any more.
    async fn reroute(
        self: Rc<Self>,
        batch: &StagedBatch,
        routing: RoutingEpoch,
        admitted: FenceEpoch,
    ) -> Result<(), DeliveryFailed> {
        let runtime = self.ctx.broker.runtime();
        timeout(
            runtime,
            METADATA_TIMEOUT,
            self.await_newer(routing, admitted),
        )
        .await
        .ok_or(DeliveryFailed)?;
        self.update_admitted();
        let names: Option<Vec<&str>> = batch
            .frames()
            .map(|it| str::from_utf8(it.key?).ok())
            .collect();
        let names = names.expect("the keys are topic names");
        let (routing_epoch, partitions) =
            self.route_all(&names).await.map_err(|_| DeliveryFailed)?;
        let mut receipts = Vec::new();
        for (frame, partition) in batch.frames().zip(partitions) {
            let fields = MqttFields {
                routing_epoch,
                ..frame.mqtt().expect("it is a publish")
            };
            let text = |bytes| str::from_utf8(bytes).expect("a session key is text");
            let user = fields.user.map_or(Identity::ANONYMOUS, text);
            if (self.replaced(fields.client_id.map_or("", text), user)).is_some() {
                runtime.mark("mqtt.replaced-publish-dropped");
                continue;
            }
            let record = NewRecord {
                timestamp: frame.timestamp,
                key: frame.key,
                value: frame.value,
                headers: frame.headers,
            };
            let current = &mut self.state.borrow_mut().current;
            receipts.push(
                self.writer(current, partition)
                    .inner
                    .push(|batch| batch.push_mqtt(&record, &fields)),
            );
        }
        for receipt in receipts {
            receipt.await?;
        }
        Ok(())
    }

    /// Follows changed rules, added partitions, and deleted or re-created topics.
    #[inline]
    fn refreshed(&self) -> RefMut<'_, State> {
        let (broker, mut state) = (&self.ctx.broker, self.state.borrow_mut());
        let versions = Some((
            broker.metadata().version(),
            self.ctx.metadata_watch.version(),
        ));
        if std::mem::replace(&mut state.versions, versions) != versions {
            state.refresh(broker, self.admitted.get());
        }
        state
    }
}

impl State {
    fn refresh(&mut self, broker: &Broker, admitted: FenceEpoch) {
        let (routes, catalog) = (Routes::new(broker), broker.catalog());
        if (routes.epoch, admitted) != (self.current.routes.epoch, self.current.admitted) {
            self.retired.push(std::mem::take(&mut self.current));
            self.drop_idle_retired();
        }
        (self.current.routes, self.current.admitted) = (routes, admitted);
        self.current
            .by_partition
            .retain(|key, _| catalog.with_id(key.topic).is_some());
    }

    #[inline]
    fn route(&mut self, name: &str) -> Result<TopicIdPartition, Arc<str>> {
        // The topic can be served before the versions change.
        self.current
            .routes
            .route(name)
            .inspect_err(|_| self.versions = None)
    }

    /// An uncommitted batch of an earlier epoch that may have a record of the topic `name`.
    fn retired_batch(&mut self, name: &str) -> Option<Receipt> {
        self.drop_idle_retired();
        self.retired.iter_mut().find_map(|it| {
            it.by_partition
                .get(&it.routes.route(name).ok()?)?
                .inner
                .uncommitted()
        })
    }

    fn drop_idle_retired(&mut self) {
        self.retired.retain_mut(|writers| {
            writers
                .by_partition
                .retain(|_, it| it.inner.uncommitted().is_some());
            !writers.by_partition.is_empty()
        });
    }
}

/// Turns the publishes of one client into records.
pub(crate) struct RecordEncoder<'a> {
    pub(crate) settings: &'a MqttSettings,
    pub(crate) client_id: &'a str,
    pub(crate) user: &'a str,
    pub(crate) routing_epoch: RoutingEpoch,
}

impl RecordEncoder<'_> {
    /// Adds `publish`, received at the wall-clock time `timestamp`, to `batch`.
    #[inline]
    pub(crate) fn push(
        &self,
        publish: &Publish<'_>,
        timestamp: i64,
        headers: &mut HeadersBuilder,
        batch: &mut BatchBuilder,
    ) {
        let is_client_id_hidden = !self.settings.client_id_header;
        plant!("client-id-header-missing" => let is_client_id_hidden = true);
        // The length of a name from a token or a certificate is up to its issuer.
        let has_user = self.user != Identity::ANONYMOUS && self.user.len() <= u16::MAX.into();
        let fields = MqttFields {
            client_id: Some(self.client_id.as_bytes()),
            user: has_user.then_some(self.user.as_bytes()),
            is_client_id_hidden,
            routing_epoch: self.routing_epoch,
            ..mapping::to_record(publish, timestamp, headers)
        };
        plant!("user-properties-dropped" => headers.start(&[]));
        let record = NewRecord {
            timestamp,
            key: Some(publish.topic.as_bytes()),
            value: Some(publish.payload),
            headers: headers.finish(),
        };
        batch.push_mqtt(&record, &fields);
    }
}

/// What `publish` counts against `producer_byte_rate`. Its record can be much larger than its packet,
/// which has no client id or user, and may have a topic alias. A retained message is stored twice.
pub(crate) fn quota_len(
    publish: &Publish<'_>,
    packet_len: usize,
    (who, client_id): (&Identity, &str),
) -> usize {
    let names_len = publish.topic.len() + client_id.len() + who.user().len();
    let record_len = names_len + publish.properties.as_bytes().len() + publish.payload.len();
    packet_len.max(record_len) * (1 + usize::from(publish.retain))
}
