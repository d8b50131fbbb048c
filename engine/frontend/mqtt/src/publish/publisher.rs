//! Appends the publishes of all connections of a core, through one writer per partition.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use highwater_broker::access::{PartitionWriter, Receipt, Router};
use highwater_metadata::settings::MqttSettings;
use highwater_protocol_mqtt::Publish;
use highwater_record::{BatchBuilder, Flags, HeadersBuilder, MqttFields, NewRecord};
use highwater_types::{TopicIdPartition, plant};

use crate::context::MqttContext;
use crate::mapping;
use crate::mapping::routes::Routes;

/// A core's writers for the mapped topics.
#[derive(Default)]
pub(crate) struct Publisher {
    routes: Routes,
    /// A writer is started by its first record. It outlives its rule, so that a partition that is
    /// mapped again keeps the order of the publishes.
    writers: BTreeMap<TopicIdPartition, PartitionWriter>,
    /// The `MetadataWatch::version` that `routes` reflects.
    metadata_version: Option<u64>,
    headers: HeadersBuilder,
}

/// Why a message was not taken. The caller waits, then publishes it again.
pub(crate) enum Blocked {
    /// Too many bytes are uncommitted, or the message must not overtake this batch; wait for it.
    Backpressure(Receipt),
    /// This topic does not exist, or cannot be written yet; create it, or wait for it.
    NoTopic(Arc<str>),
}

impl Publisher {
    /// Adds `publish`, whose topic alias is resolved, to the open batch of its partition.
    ///
    /// # Errors
    /// [`Blocked`].
    pub(crate) fn publish(
        &mut self,
        (ctx, router): (&MqttContext, &Rc<Router>),
        client_id: &str,
        publish: &Publish<'_>,
    ) -> Result<Receipt, Blocked> {
        let partition = self.partition(ctx, publish.topic)?;
        let new = || PartitionWriter::new(router, partition, Flags(Flags::ORIGIN_MQTT));
        let writer = self.writers.entry(partition).or_insert_with(new);
        if let Some(oldest) = writer.backpressure() {
            return Err(Blocked::Backpressure(oldest));
        }
        let (runtime, settings) = (ctx.broker.runtime(), &ctx.settings);
        let encoder = RecordEncoder {
            settings,
            client_id,
        };
        Ok(writer.push(|batch| encoder.push(publish, runtime.wall_ms(), &mut self.headers, batch)))
    }

    /// The partition that a publish to `topic` goes to.
    ///
    /// # Errors
    /// [`Blocked::NoTopic`].
    #[inline]
    pub(crate) fn partition(
        &mut self,
        ctx: &MqttContext,
        topic: &str,
    ) -> Result<TopicIdPartition, Blocked> {
        self.refresh(ctx);
        self.routes.route(topic).map_err(|missing| {
            // The topic can be served before the version changes.
            self.metadata_version = None;
            Blocked::NoTopic(missing)
        })
    }

    /// See [`Routes::is_exposed`].
    #[inline]
    pub(crate) fn is_exposed(&mut self, ctx: &MqttContext, topic: &str) -> bool {
        self.refresh(ctx);
        self.routes.is_exposed(topic)
    }

    /// Follows changed rules, added partitions, and deleted or re-created topics.
    #[inline]
    fn refresh(&mut self, ctx: &MqttContext) {
        let version = Some(ctx.metadata_watch.version());
        if std::mem::replace(&mut self.metadata_version, version) != version {
            self.routes = Routes::new(&ctx.broker);
            let catalog = ctx.broker.catalog();
            self.writers
                .retain(|TopicIdPartition { topic, .. }, _| catalog.with_id(*topic).is_some());
        }
    }
}

/// Turns the publishes of one client into records.
pub(crate) struct RecordEncoder<'a> {
    pub(crate) settings: &'a MqttSettings,
    pub(crate) client_id: &'a str,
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
        plant!(ClientIdHeaderMissing => let is_client_id_hidden = true);
        let fields = MqttFields {
            client_id: Some(self.client_id.as_bytes()),
            is_client_id_hidden,
            ..mapping::to_record(publish, timestamp, headers)
        };
        plant!(UserPropertiesDropped => headers.start(&[]));
        let record = NewRecord {
            timestamp,
            key: Some(publish.topic.as_bytes()),
            value: Some(publish.payload),
            headers: headers.finish(),
        };
        batch.push_mqtt(&record, &fields);
    }
}
