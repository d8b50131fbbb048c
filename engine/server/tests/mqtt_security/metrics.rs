//! The metrics of MQTT clients, and of failed logins.

use highwater_protocol_mqtt::Connect;
use highwater_server::metrics::Metric;

use super::client::{clean, stored};
use super::{SASL_PORT, on_both};
use crate::metrics::cluster_sum;

#[test]
fn messages_sessions_and_failed_logins_are_counted_once_in_the_cluster() {
    on_both(async |world| {
        let sum = async |metric, labels: &[&str]| cluster_sum(&world.servers, metric, labels).await;
        let mut subscriber = world.connect(1, stored("admin", "slow")).await;
        subscriber.stop_acknowledging();
        subscriber.subscribe(&["a/#", "b"], 1).await;
        world.publish(&["a/1", "a/2", "c"], 1, true).await;
        world.publish(&["b"], 2, false).await;
        assert_eq!(subscriber.rest().await.len(), 3);
        let password = Some(&b"wrong"[..]);
        let connect = Connect {
            password,
            ..clean("alice", "")
        };
        world.attempt(2, SASL_PORT, connect).await;
        world.pass(2).await;
        for (metric, labels, expected) in [
            (Metric::MqttPublishes, &["received", "1"][..], 3),
            (Metric::MqttPublishes, &["received", "2"], 1),
            (Metric::MqttPublishes, &["sent", "1"], 3),
            (Metric::RecordsIn, &["mqtt"], 4),
            (Metric::RecordsIn, &["kafka"], 0),
            (Metric::TopicRecords, &["mqtt.messages", "mqtt"], 4),
            (Metric::MqttInFlight, &[], 3),
            (Metric::MqttRetained, &[], 3),
            (Metric::MqttSubscriptions, &[], 2),
            (Metric::MqttSessions, &["connected"], 1),
            (Metric::CrossProtocol, &[], 0),
            (Metric::LoginFailures, &[], 1),
            (Metric::LoginFailures, &["mqtt", "PLAIN"], 1),
        ] {
            assert_eq!(sum(metric, labels).await, expected, "{metric:?}{labels:?}");
        }

        subscriber.disconnect().await;
        world.pass(3).await;
        assert_eq!(sum(Metric::MqttInFlight, &[]).await, 0);
        assert_eq!(sum(Metric::MqttSessions, &["offline"]).await, 1);
        assert_eq!(sum(Metric::Connections, &["mqtt"]).await, 0);
    });
}
