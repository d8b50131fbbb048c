//! Appends the publishes of all connections of a core, through one writer per partition.

use std::rc::Rc;

use highwater_broker::access::{PartitionWriter, Receipt, Router};
use highwater_partition::PartitionKey;
use highwater_protocol_mqtt::Publish;
use highwater_record::{Flags, HeadersBuilder, MqttFields, NewRecord, partition_for_key};
use highwater_runtime::Runtime;

use crate::{MqttFrontend, mapping, topics};

/// A core's writers for `mqtt.messages`.
#[derive(Default)]
pub(crate) struct Publisher {
    /// By partition. A writer is started by its first record.
    writers: Vec<(PartitionKey, Option<PartitionWriter>)>,
    /// The [`MqttFrontend::metadata_version`] that `writers` reflects.
    metadata_version: Option<u64>,
    headers: HeadersBuilder,
}

/// Why a message was not taken. The caller waits, then publishes it again.
pub(crate) enum Blocked {
    /// Too many bytes are uncommitted; wait for this batch.
    Backpressure(Receipt),
    /// `mqtt.messages` was deleted; create it.
    NoTopic,
}

impl Publisher {
    /// Adds `publish`, whose topic alias is resolved, to the open batch of its partition.
    ///
    /// # Errors
    /// [`Blocked`].
    pub(crate) fn publish<R: Runtime>(
        &mut self,
        (frontend, router): (&MqttFrontend<R>, &Rc<Router<R>>),
        client_id: &str,
        publish: &Publish<'_>,
    ) -> Result<Receipt, Blocked> {
        self.refresh(frontend);
        let key = publish.topic.as_bytes();
        let partition = match self.writers.len() {
            0 => return Err(Blocked::NoTopic),
            1 => 0,
            count => partition_for_key(key, count),
        };
        let (partition, writer) = &mut self.writers[partition as usize];
        let writer = writer.get_or_insert_with(|| {
            PartitionWriter::new(router, *partition, Flags(Flags::ORIGIN_MQTT))
        });
        if let Some(oldest) = writer.backpressure() {
            return Err(Blocked::Backpressure(oldest));
        }
        let timestamp = frontend.broker.runtime().wall_ms();
        // Planted bug: Kafka consumers do not get the header `mqtt.client-id`.
        let hides_id = frontend
            .broker
            .runtime()
            .planted_bug("bug.client-id-header-missing");
        let fields = MqttFields {
            client_id: Some(client_id.as_bytes()),
            is_client_id_hidden: hides_id || !frontend.settings.client_id_header,
            ..mapping::to_record(publish, timestamp, &mut self.headers)
        };
        // Planted bug: the user properties are dropped.
        if frontend
            .broker
            .runtime()
            .planted_bug("bug.user-properties-dropped")
        {
            self.headers.start(&[]);
        }
        let record = NewRecord {
            timestamp,
            key: Some(key),
            value: Some(publish.payload),
            headers: self.headers.finish(),
        };
        Ok(writer.push(|batch| batch.push_mqtt(&record, &fields)))
    }

    /// Follows added partitions and a deleted or re-created topic.
    fn refresh<R: Runtime>(&mut self, frontend: &MqttFrontend<R>) {
        let version = Some(frontend.metadata_version());
        if std::mem::replace(&mut self.metadata_version, version) == version
            && !self.writers.is_empty()
        {
            return;
        }
        let partitions = topics::message_partitions(&frontend.broker);
        if self.writers.first().map(|(key, _)| key) != partitions.first() {
            self.writers.clear();
        }
        let added = partitions.into_iter().skip(self.writers.len());
        self.writers.extend(added.map(|key| (key, None)));
    }
}
