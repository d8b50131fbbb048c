//! The ready file, from which scripts read the brokers' addresses once they are serving.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::{fs, process};

use highwater_metadata::settings::Protocol;
use highwater_node::Bound;
use serde_json::json;

use crate::command::failure::Failure;

/// A file that exists while the broker is serving.
pub(super) struct ReadyFile(PathBuf);

impl ReadyFile {
    /// Removes any stale file at `path`, so that scripts do not mistake it for this run's.
    pub(super) fn new(path: &Path) -> Result<Self, Failure> {
        match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Self(path.to_owned()).failure(&error))
            }
            _ => Ok(Self(path.to_owned())),
        }
    }

    /// Atomically writes the file with the addresses of each broker in this process. An MQTT
    /// or HTTP address is null if the broker has none.
    pub(super) fn write(&self, bound: &[&Bound]) -> Result<(), Failure> {
        let mut content = json!({ "pid": process::id() });
        for (one, all, protocol, needs_tls) in [
            ("kafka", "brokers", Protocol::Kafka, false),
            ("mqtt", "mqtt_brokers", Protocol::Mqtt, false),
            ("mqtt_tls", "mqtt_tls_brokers", Protocol::Mqtt, true),
            ("mqtt_ws", "mqtt_ws_brokers", Protocol::MqttWebSocket, false),
            (
                "mqtt_wss",
                "mqtt_wss_brokers",
                Protocol::MqttWebSocket,
                true,
            ),
            ("http", "http_brokers", Protocol::Http, false),
            ("https", "https_brokers", Protocol::Http, true),
        ] {
            let first = bound.iter().map(|broker| {
                let mut listeners = broker.of(protocol);
                let first = listeners.find(|it| !needs_tls || it.listener.security.has_tls());
                first.map(|it| it.address)
            });
            let first: Vec<_> = first.collect();
            content[one] = json!(first[0]);
            content[all] = json!(first);
        }
        for first in &bound[0].listeners {
            let name = &*first.listener.name;
            let all = bound.iter().map(|broker| {
                let same = broker
                    .listeners
                    .iter()
                    .find(|it| *it.listener.name == *name);
                same.map(|it| it.address)
            });
            content["listeners"][name] = json!(first.address);
            content["listener_brokers"][name] = json!(all.collect::<Vec<_>>());
            content["security_protocols"][name] = json!(first.listener.security.name());
        }
        let mut beside = self.0.clone().into_os_string();
        beside.push(".tmp");
        fs::write(&beside, format!("{content}\n"))
            .and_then(|()| fs::rename(&beside, &self.0))
            .map_err(|error| self.failure(&error))
    }

    pub(super) fn remove(&self) {
        // The file may already have been removed.
        let _ = fs::remove_file(&self.0);
    }

    fn failure(&self, error: &std::io::Error) -> Failure {
        let path = self.0.display();
        Failure::failed(format!(
            "cannot write the ready file {path}: {error}. Pass a path that this user can write to \
             --ready-file."
        ))
    }
}
