//! Appends the publishes of all connections of a core, through one writer per partition.

use std::rc::Rc;

use highwater_broker::access::{PartitionWriter, Receipt, Router};
use highwater_metadata::settings::MqttSettings;
use highwater_partition::PartitionKey;
use highwater_protocol_mqtt::Publish;
use highwater_record::{BatchBuilder, Flags, HeadersBuilder, MqttFields, NewRecord};
use highwater_runtime::Runtime;

use crate::{MqttFrontend, mapping, topics};

/// A core's writers for `mqtt.messages`.
#[derive(Default)]
pub(crate) struct Publisher {
    partitions: Vec<PartitionKey>,
    /// One for each of `partitions`, started by its first record.
    writers: Vec<Option<PartitionWriter>>,
    /// The [`MqttFrontend::metadata_version`] that `writers` reflects.
    metadata_version: Option<u64>,
    headers: HeadersBuilder,
}

/// Why a message was not taken. The caller waits, then publishes it again.
pub(crate) enum Blocked {
    /// Too many bytes are uncommitted, or the message must not overtake this batch; wait for it.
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
        let at = self.route(frontend, publish.topic)?;
        let writer = self.writers[at].get_or_insert_with(|| {
            PartitionWriter::new(router, self.partitions[at], Flags(Flags::ORIGIN_MQTT))
        });
        if let Some(oldest) = writer.backpressure() {
            return Err(Blocked::Backpressure(oldest));
        }
        let (runtime, settings) = (frontend.broker.runtime(), &frontend.settings);
        let encoder = RecordEncoder {
            runtime,
            settings,
            client_id,
        };
        Ok(writer.push(|batch| encoder.push(publish, runtime.wall_ms(), &mut self.headers, batch)))
    }

    /// The partition that a publish to `topic` goes to.
    ///
    /// # Errors
    /// [`Blocked::NoTopic`].
    pub(crate) fn partition<R: Runtime>(
        &mut self,
        frontend: &MqttFrontend<R>,
        topic: &str,
    ) -> Result<PartitionKey, Blocked> {
        self.route(frontend, topic).map(|at| self.partitions[at])
    }

    #[inline]
    fn route<R: Runtime>(
        &mut self,
        frontend: &MqttFrontend<R>,
        topic: &str,
    ) -> Result<usize, Blocked> {
        self.refresh(frontend);
        topics::route(&self.partitions, topic).ok_or(Blocked::NoTopic)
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
        if self.partitions.first() != partitions.first() {
            self.writers.clear();
        }
        self.writers.resize_with(partitions.len(), || None);
        self.partitions = partitions;
    }
}

/// Turns the publishes of one client into records.
pub(crate) struct RecordEncoder<'a, R> {
    pub(crate) runtime: &'a R,
    pub(crate) settings: &'a MqttSettings,
    pub(crate) client_id: &'a str,
}

impl<R: Runtime> RecordEncoder<'_, R> {
    /// Adds `publish`, received at the wall-clock time `timestamp`, to `batch`.
    #[inline]
    pub(crate) fn push(
        &self,
        publish: &Publish<'_>,
        timestamp: i64,
        headers: &mut HeadersBuilder,
        batch: &mut BatchBuilder,
    ) {
        // Planted bug: Kafka consumers do not get the header `mqtt.client-id`.
        let hides_id = self.runtime.planted_bug("bug.client-id-header-missing");
        let fields = MqttFields {
            client_id: Some(self.client_id.as_bytes()),
            is_client_id_hidden: hides_id || !self.settings.client_id_header,
            ..mapping::to_record(publish, timestamp, headers)
        };
        // Planted bug: the user properties are dropped.
        if self.runtime.planted_bug("bug.user-properties-dropped") {
            headers.start(&[]);
        }
        let record = NewRecord {
            timestamp,
            key: Some(publish.topic.as_bytes()),
            value: Some(publish.payload),
            headers: headers.finish(),
        };
        batch.push_mqtt(&record, &fields);
    }
}
