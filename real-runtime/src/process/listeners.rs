//! Binds a broker's client listeners, including the default MQTT port.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use highwater_metadata::StaticSettings;
use highwater_metadata::settings::{Address, Listener, ListenerSettings, NamedAddress, Protocol};
use highwater_runtime::{Listener as _, Net};
use highwater_types::Endpoint;

use super::certificates::Certificates;
use super::jwks::JwksSource;
use super::{ProcessError, limits, members, start_error};
use crate::net::RealListener;

/// The port that IANA assigns to MQTT.
pub(super) const MQTT_PORT: u16 = 1883;

/// A listener and its socket.
pub(super) type Socket = (Arc<Listener>, RealListener);

/// A broker's validated listeners, with the certificates and token keys that they need.
#[derive(Clone)]
pub(super) struct ListenerPlan {
    listeners: Vec<Listener>,
    /// An MQTT listener that is served only if its port is free.
    default_mqtt: Option<Listener>,
    pub certificates: Certificates,
    pub jwks: Option<JwksSource>,
}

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

impl ListenerPlan {
    /// Validates the listeners of `settings` and reads their files. `default_mqtt` is served only
    /// if it is free. A broker that `is_in_cluster` also needs the files for other brokers.
    ///
    /// # Errors
    /// The first setting or file that the operator must correct.
    pub(super) fn new(
        settings: &StaticSettings,
        default_mqtt: Option<Address>,
        is_in_cluster: bool,
    ) -> Result<Self, ProcessError> {
        let known = settings_of(settings)?;
        if !known.is_insecure {
            known.listeners.iter().try_for_each(reject_open_access)?;
        }
        let default_mqtt = default_mqtt.map(|address| {
            let listener = settings.listener(
                Protocol::Mqtt,
                NamedAddress {
                    name: None,
                    address,
                },
            );
            listener.map_err(|error| ProcessError::usage(format!("{error}.")))
        });
        let default_mqtt = default_mqtt.transpose()?;
        let all: Vec<Listener> = known
            .listeners
            .iter()
            .chain(&default_mqtt)
            .cloned()
            .collect();
        let inter_broker = known.inter_broker_tls.as_ref().filter(|_| is_in_cluster);
        Ok(Self {
            certificates: Certificates::load(&all, inter_broker)?,
            jwks: JwksSource::of(settings, &all)?,
            listeners: known.listeners,
            default_mqtt,
        })
    }

    /// Binds the listeners.
    ///
    /// # Errors
    /// If a listener other than the default one for MQTT cannot be bound.
    pub(super) async fn bind(&self) -> Result<(Vec<Socket>, Bound), ProcessError> {
        let (mut sockets, mut bound) = (Vec::new(), Bound::default());
        let named = self.listeners.iter().map(|listener| (listener, true));
        for (listener, is_named) in named.chain(self.default_mqtt.iter().map(|it| (it, false))) {
            let addr = listener.address.addr();
            match self.certificates.net_of(listener).listen(&addr).await {
                Ok(socket) => {
                    let (listener, address) = (Arc::new(listener.clone()), socket.local_addr());
                    sockets.push((Arc::clone(&listener), socket));
                    bound.listeners.push(BoundListener { listener, address });
                }
                Err(error) if is_named => return Err(start_error::listen_failed(listener, &error)),
                Err(error) => {
                    bound.mqtt_skipped = Some(format!("cannot listen on {addr}: {error}"))
                }
            }
        }
        Ok((sockets, bound))
    }

    /// Replaces port 0 by the ports in `bound`, so that clients find the broker after a restart.
    pub(super) fn keep_ports(&mut self, bound: &Bound) {
        for (listener, bound) in self.listeners.iter_mut().zip(&bound.listeners) {
            listener.address.port = bound.address.port();
        }
    }
}

/// Rejects a listener that other machines can reach and that authenticates no one.
fn reject_open_access(listener: &Listener) -> Result<(), ProcessError> {
    let (name, addr) = (&listener.name, listener.address.addr());
    // A name that does not resolve now may resolve to anything when it is bound.
    let is_local = || {
        let resolved = addr.to_socket_addrs();
        resolved.is_ok_and(|mut all| all.all(|one| members::is_loopback(&one.ip().to_string())))
    };
    if listener.authenticates() || is_local() {
        return Ok(());
    }
    Err(ProcessError::usage(format!(
        "listener {name} on {addr} is not limited to loopback and has no authentication: anyone \
         who reaches the port could use the broker. Give it SASL (`highwater secure init` writes \
         the settings) or ssl.client.auth=required, or accept the risk with --insecure (setting \
         insecure=true)."
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime;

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
    fn a_listener_beyond_loopback_needs_authentication_or_insecure() {
        let is_accepted = |pairs: &[_]| ListenerPlan::new(&settings(pairs), None, false).is_ok();
        for address in [
            "127.0.0.2:1",
            "localhost:1",
            "[::1]:1",
            "SASL_PLAINTEXT://:1",
        ] {
            assert!(is_accepted(&[("listeners", address)]), "{address}");
        }
        for (_, key) in Protocol::SETTINGS {
            for address in [":1", "0.0.0.0:1", "[::]:1", "192.0.2.1:1"] {
                assert!(!is_accepted(&[(key, address)]), "{key}={address}");
                assert!(is_accepted(&[(key, address), ("insecure", "true")]));
            }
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
        let bind = async |settings: StaticSettings, default_mqtt| {
            ListenerPlan::new(&settings, default_mqtt, false)?
                .bind()
                .await
        };
        let kafka = ("listeners", "127.0.0.1:0");
        let test = async {
            let bound = bind(settings(&[kafka]), Some(address.clone())).await;
            let (_, bound) = bound.expect("the broker starts without MQTT");
            assert_eq!(bound.listeners.len(), 1);
            assert!(bound.mqtt_skipped.is_some_and(|why| why.contains("in use")));

            let named = settings(&[kafka, ("mqtt.listeners", &address.addr())]);
            let error = bind(named, None).await.err().expect("an error");
            assert!(error.to_string().contains("--mqtt HOST:PORT"), "{error}");
        };
        runtime::on_core(test).expect("an event loop");
    }
}
