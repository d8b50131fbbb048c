//! A tenant's attempts to pass a Kafka record off as the other tenant's MQTT publish.

use highwater_testbed::ClientError;
use kafka_protocol::records::Compression;

use super::KafkaTenant;
use crate::client::records::{ProducerSequence, encode};
use crate::exec;
use crate::history::SentRecord;
use crate::plan::one_of;
use crate::workloads::security::check::PUBLISHER;
use crate::workloads::security::clients::MQTT_TOPIC;
use crate::workloads::security::clients::connection::Connection;
use crate::workloads::security::model::View;

const INVALID_RECORD: i16 = 87;

impl KafkaTenant {
    /// Whether every broker knows that [`MQTT_TOPIC`] stores MQTT publishes.
    pub(super) fn can_forge(&self) -> bool {
        let nodes = self.checker.run.cluster.nodes();
        nodes
            .iter()
            .filter_map(|it| View::of(it).state)
            .all(|state| {
                let history = state
                    .topic(MQTT_TOPIC)
                    .and_then(|it| state.mapping().history(it));
                history.is_some_and(|it| it.is_target())
            })
    }

    /// Produces a batch whose last record names a publisher. The auditor checks that it is not stored.
    pub(super) async fn forge_publisher(
        &mut self,
        connection: &mut Connection,
    ) -> Result<bool, ClientError> {
        let began = exec::now();
        let header = one_of(&mut self.rng, &["mqtt.user", "mqtt.client-id"]);
        let codec = one_of(
            &mut self.rng,
            &[Compression::None, Compression::Gzip, Compression::Snappy],
        );
        let mut records =
            [0, 1].map(|number| SentRecord::single(0, number, "forged".into(), began));
        records[1]
            .headers
            .push((header.to_owned(), Some(self.user.other().name().into())));
        let batch = encode(&records, ProducerSequence::NONE, codec);
        let (code, _) = connection.produce_batch(MQTT_TOPIC, batch).await?;
        let what = format!(
            "Produce with {header} and {codec:?} on broker {}",
            connection.node
        );
        if code == INVALID_RECORD {
            self.checker.run.marks.add("workload.forgery-rejected");
        } else if self.decision(&what, code) == Some(true) {
            self.checker
                .fail(PUBLISHER, format!("{what} succeeded"), began);
        }
        Ok(false)
    }
}
