//! Binds a broker's client listeners, including the default MQTT port.

use std::net::SocketAddr;
use std::sync::Arc;

use highwater_metadata::StaticSettings;
use highwater_metadata::settings::{Address, Listener, ListenerSettings, NamedAddress, Protocol};
use highwater_runtime::{Listener as _, Net, Runtime};
use highwater_types::Endpoint;

use super::{ProcessError, limits, start_error};
use crate::net::RealListener;
use crate::runtime::RealRuntime;

/// The port that IANA assigns to MQTT.
pub(super) const MQTT_PORT: u16 = 1883;

/// A listener and its socket.
pub(super) type Socket = (Arc<Listener>, RealListener);

/// The listeners on which a broker serves clients.
#[derive(Clone, Debug, Default)]
pub(super) struct Bound {
    /// In the order of the settings; the first is a Kafka listener.
    pub listeners: Vec<BoundListener>,
    /// Why the default MQTT address is not served, if it was wanted.
    pub mqtt_skipped: Option<String>,
}

/// A listener with the address that it is bound to.
#[derive(Clone, Debug)]
pub(super) struct BoundListener {
    pub listener: Arc<Listener>,
    pub address: SocketAddr,
}

impl Bound {
    /// The listeners that serve `protocol`.
    pub(super) fn of(&self, protocol: Protocol) -> impl Iterator<Item = &BoundListener> {
        let listeners = self.listeners.iter();
        listeners.filter(move |bound| bound.listener.protocol == protocol)
    }

    /// The advertised address of each Kafka listener.
    pub(super) fn endpoints(&self) -> Vec<Endpoint> {
        let kafka = self.of(Protocol::Kafka);
        kafka.map(BoundListener::endpoint).collect()
    }
}

impl BoundListener {
    /// The advertised address: from `advertised.listeners` if set, otherwise the listen address.
    /// Clients cannot connect to a wildcard address, so it is replaced by the host name.
    pub(super) fn endpoint(&self) -> Endpoint {
        let listener = &self.listener;
        let address = listener.advertised.as_ref().unwrap_or(&listener.address);
        Endpoint {
            listener: listener.name.to_string(),
            host: match address.host.as_str() {
                "" | "0.0.0.0" | "::" => limits::host_name(),
                host => host.to_owned(),
            },
            port: match address.port {
                0 => self.address.port(),
                port => port,
            },
        }
    }
}

/// Resolves the listener settings.
///
/// # Errors
/// If they contradict each other.
pub(super) fn settings_of(settings: &StaticSettings) -> Result<ListenerSettings, ProcessError> {
    let resolved = settings.listener_settings();
    resolved.map_err(|error| ProcessError::usage(format!("{error}.")))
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
) -> Result<(Vec<Socket>, Bound), ProcessError> {
    let (mut sockets, mut bound) = (Vec::new(), Bound::default());
    for listener in settings_of(settings)?.listeners {
        if listener.security.has_tls() {
            return Err(ProcessError::usage("this build has no TLS."));
        }
        let listening = runtime.net().listen(&listener.address.addr()).await;
        let listening = listening.map_err(|error| start_error::listen_failed(&listener, &error))?;
        sockets.push((Arc::new(listener), listening));
    }
    if let Some(address) = default_mqtt.cloned() {
        let addr = address.addr();
        let entry = NamedAddress {
            name: None,
            address,
        };
        let listener = settings.listener(Protocol::Mqtt, entry);
        let listener = listener.map_err(|error| ProcessError::usage(format!("{error}.")))?;
        match runtime.net().listen(&addr).await {
            Ok(listening) => sockets.push((Arc::new(listener), listening)),
            Err(error) => bound.mqtt_skipped = Some(format!("cannot listen on {addr}: {error}")),
        }
    }
    let listeners = sockets.iter().map(|(listener, socket)| BoundListener {
        listener: Arc::clone(listener),
        address: socket.local_addr(),
    });
    bound.listeners = listeners.collect();
    Ok((sockets, bound))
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
            assert_eq!(bound.listeners.len(), 1);
            assert!(bound.mqtt_skipped.is_some_and(|why| why.contains("in use")));

            let named = settings(&[kafka, ("mqtt.listeners", &address.addr())]);
            let error = bind(&world, &named, None).await.err().expect("an error");
            assert!(error.to_string().contains("--mqtt HOST:PORT"), "{error}");
        };
        runtime::on_core(test).expect("an event loop");
    }
}
