//! The ready file, from which scripts read the brokers' addresses once they are serving.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process;

use serde_json::json;

use super::ProcessError;
use super::listeners::Bound;

/// A file that exists while the broker is serving.
pub(super) struct ReadyFile(PathBuf);

impl ReadyFile {
    /// Removes any stale file at `path`, so that scripts do not mistake it for this run's.
    pub(super) fn new(path: &Path) -> Result<Self, ProcessError> {
        match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Self(path.to_owned()).failure(&error))
            }
            _ => Ok(Self(path.to_owned())),
        }
    }

    /// Atomically writes the file with the addresses of each broker in this process. An MQTT
    /// address is null if the broker has none.
    pub(super) fn write(&self, bound: &[&Bound]) -> Result<(), ProcessError> {
        let brokers: Vec<_> = bound.iter().map(|it| it.kafka.first()).collect();
        let mqtt: Vec<_> = bound.iter().map(|it| it.mqtt.first()).collect();
        let mqtt_ws: Vec<_> = bound.iter().map(|it| it.mqtt_ws.first()).collect();
        let content = json!({
            "kafka": brokers.first(),
            "brokers": brokers,
            "mqtt": mqtt.first(),
            "mqtt_brokers": mqtt,
            "mqtt_ws": mqtt_ws.first(),
            "mqtt_ws_brokers": mqtt_ws,
            "pid": process::id(),
        });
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

    fn failure(&self, error: &std::io::Error) -> ProcessError {
        let path = self.0.display();
        ProcessError::failed(format!(
            "cannot write the ready file {path}: {error}. Pass a path that this user can write to \
             --ready-file."
        ))
    }
}
