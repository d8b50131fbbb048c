//! Binds a broker's client listeners, including the default MQTT port.

use std::net::SocketAddr;

use highwater_metadata::StaticSettings;
use highwater_metadata::settings::{Address, Layers, Protocol};
use highwater_runtime::{Listener, Net, Runtime};

use super::{ProcessError, start_error};
use crate::net::RealListener;
use crate::runtime::RealRuntime;

/// The port that IANA assigns to MQTT.
pub(super) const MQTT_PORT: u16 = 1883;

/// The addresses on which a broker serves clients.
#[derive(Clone, Debug, Default)]
pub(super) struct Bound {
    /// Not empty.
    pub kafka: Vec<SocketAddr>,
    pub mqtt: Vec<SocketAddr>,
    pub mqtt_ws: Vec<SocketAddr>,
    /// Why the default MQTT address is not served, if it was wanted.
    pub mqtt_skipped: Option<String>,
}

/// The MQTT address of the broker with `index` in this process, if the operator named no listener
/// of either protocol.
pub(super) fn default_mqtt(settings: &StaticSettings, index: u8) -> Option<Address> {
    let is_default = ["listeners", "mqtt.listeners"]
        .iter()
        .all(|key| settings.value(key).is_none());
    is_default.then(|| Address {
        host: "127.0.0.1".to_owned(),
        port: MQTT_PORT + u16::from(index),
    })
}

/// Binds the listeners in `settings`, and `default_mqtt` if its port is free.
///
/// # Errors
/// If a listener in `settings` cannot be bound.
pub(super) async fn bind(
    runtime: &RealRuntime,
    settings: &StaticSettings,
    default_mqtt: Option<&Address>,
) -> Result<(Vec<(Protocol, RealListener)>, Bound), ProcessError> {
    let (mut listeners, mut bound) = (Vec::new(), Bound::default());
    for listener in Layers::of_statics(settings).broker_settings().listeners {
        let listening = runtime.net().listen(&listener.address.addr()).await;
        let listening = listening.map_err(|error| start_error::listen_failed(&listener, &error))?;
        listeners.push((listener.protocol, listening));
    }
    if let Some(address) = default_mqtt.map(Address::addr) {
        match runtime.net().listen(&address).await {
            Ok(listening) => listeners.push((Protocol::Mqtt, listening)),
            Err(error) => bound.mqtt_skipped = Some(format!("cannot listen on {address}: {error}")),
        }
    }
    for (protocol, listener) in &listeners {
        match protocol {
            Protocol::Kafka => bound.kafka.push(listener.local_addr()),
            Protocol::Mqtt => bound.mqtt.push(listener.local_addr()),
            Protocol::MqttWebSocket => bound.mqtt_ws.push(listener.local_addr()),
        }
    }
    Ok((listeners, bound))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RealDisk, runtime};

    fn settings(pairs: &[(&str, &str)]) -> StaticSettings {
        StaticSettings::parse(pairs.iter().copied(), Default::default()).expect("they are valid")
    }

    #[test]
    fn the_default_mqtt_port_applies_only_if_no_listener_is_named() {
        let address = default_mqtt(&settings(&[]), 2).map(|it| it.addr());
        assert_eq!(address.as_deref(), Some("127.0.0.1:1885"));
        for key in ["listeners", "mqtt.listeners"] {
            assert_eq!(default_mqtt(&settings(&[(key, "127.0.0.1:1")]), 0), None);
        }
    }

    #[test]
    fn a_port_in_use_is_skipped_if_it_is_the_default_and_an_error_if_it_was_named() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = taken.local_addr().expect("it is bound").port();
        let address = Address {
            host: "127.0.0.1".to_owned(),
            port,
        };
        let dir = tempfile::tempdir().expect("a directory");
        let disk = RealDisk::open(dir.path()).expect("it is not in use");
        let world = RealRuntime::new(disk).expect("random bytes");
        let kafka = ("listeners", "127.0.0.1:0");
        let test = async {
            let bound = bind(&world, &settings(&[kafka]), Some(&address)).await;
            let (_, bound) = bound.expect("the broker starts without MQTT");
            assert_eq!((bound.kafka.len(), bound.mqtt.len()), (1, 0));
            assert!(bound.mqtt_skipped.is_some_and(|why| why.contains("in use")));

            let named = settings(&[kafka, ("mqtt.listeners", &address.addr())]);
            let error = bind(&world, &named, None).await.err().expect("an error");
            assert!(error.to_string().contains("--mqtt HOST:PORT"), "{error}");
        };
        runtime::on_core(test).expect("an event loop");
    }
}
