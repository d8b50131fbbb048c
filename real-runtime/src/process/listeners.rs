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
    /// Why the default MQTT address is not served, if it was wanted.
    pub mqtt_skipped: Option<String>,
}

/// The MQTT address of the broker with `index` in this process, if the operator named no listener of
/// either protocol.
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
        }
    }
    Ok((listeners, bound))
}
