//! Binds a broker's client listeners, including the default ports of MQTT and HTTP.

use std::net::SocketAddr;
use std::sync::Arc;

use highwater_metadata::StaticSettings;
use highwater_metadata::settings::{
    Address, HostNames, Listener, ListenerSettings, NamedAddress, Protocol,
};
use highwater_real_runtime::lookup::{STARTUP_LIMIT, lookup_blocking};
use highwater_real_runtime::net::RealListener;
use highwater_runtime::ListenerBackend;
use highwater_types::Endpoint;

use crate::certificates::Certificates;
use crate::jwks::JwksSource;
use crate::login_hook::HookEndpoint;
use crate::{NodeError, host, members, start_error};

/// The port that IANA assigns to MQTT.
pub const MQTT_PORT: u16 = 1883;

/// The port of the console, the metrics and the health checks.
const HTTP_PORT: u16 = 9640;

/// A listener and its socket.
pub(crate) type Socket = (Arc<Listener>, RealListener);

/// A broker's validated listeners, with the certificates and token keys that they need.
#[derive(Clone)]
pub(crate) struct ListenerPlan {
    listeners: Vec<Listener>,
    /// Listeners on default ports, each served only if its port is free.
    defaults: Vec<Listener>,
    pub certificates: Certificates,
    pub jwks: Option<JwksSource>,
    pub login_hook: Option<Arc<HookEndpoint>>,
    pub host_names: HostNames,
}

/// The listeners on which a broker serves clients.
#[derive(Clone, Debug, Default)]
pub struct Bound {
    /// In the order of the settings; the first is a Kafka listener.
    pub listeners: Vec<BoundListener>,
    /// The protocols whose default address could not be bound, each with the reason.
    pub skipped: Vec<(Protocol, String)>,
}

/// A listener with the address that it is bound to.
#[derive(Clone, Debug)]
pub struct BoundListener {
    /// The settings of the listener.
    pub listener: Arc<Listener>,
    /// The local address, with the port that the OS assigned if the setting has port 0.
    pub address: SocketAddr,
}

impl Bound {
    /// The listeners that serve `protocol`.
    pub fn of(&self, protocol: Protocol) -> impl Iterator<Item = &BoundListener> {
        let listeners = self.listeners.iter();
        listeners.filter(move |bound| bound.listener.protocol == protocol)
    }

    /// Appends the listeners of `other`.
    pub(crate) fn extend(&mut self, other: Self) {
        self.listeners.extend(other.listeners);
        self.skipped.extend(other.skipped);
    }

    /// The advertised address of each Kafka listener.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        let kafka = self.of(Protocol::Kafka);
        kafka.map(BoundListener::endpoint).collect()
    }
}

impl BoundListener {
    /// The advertised address: from `advertised.listeners` if set, otherwise the listen address.
    /// Clients cannot connect to a wildcard address, so it is replaced by the host name.
    pub fn endpoint(&self) -> Endpoint {
        let listener = &self.listener;
        let address = listener.advertised.as_ref().unwrap_or(&listener.address);
        Endpoint {
            listener: listener.name.to_string(),
            host: match address.host.as_str() {
                "" | "0.0.0.0" | "::" => host::host_name(),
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
pub(crate) fn settings_of(settings: &StaticSettings) -> Result<ListenerSettings, NodeError> {
    let resolved = settings.listener_settings();
    resolved.map_err(|error| NodeError::usage(format!("{error}.")))
}

/// The default addresses of the broker with `index` in this process. A protocol gets one if the
/// operator named neither a listener for it nor a Kafka listener.
pub(crate) fn defaults(settings: &StaticSettings, index: u8) -> Vec<(Protocol, Address)> {
    let default = |(protocol, key)| {
        let port = match protocol {
            Protocol::Mqtt => MQTT_PORT,
            Protocol::Http => HTTP_PORT,
            Protocol::Kafka | Protocol::MqttWebSocket => return None,
        };
        let (host, port) = ("127.0.0.1".to_owned(), port + u16::from(index));
        let is_named = settings.value("listeners").is_some() || settings.value(key).is_some();
        (!is_named).then_some((protocol, Address { host, port }))
    };
    Protocol::SETTINGS.into_iter().filter_map(default).collect()
}

impl ListenerPlan {
    /// Validates the listeners of `settings` and reads their files. Each of `defaults` is served
    /// only if it is free. A broker that `is_in_cluster` also needs the files for other brokers.
    ///
    /// # Errors
    /// The first setting or file that the operator must correct.
    pub(crate) fn new(
        settings: &StaticSettings,
        defaults: Vec<(Protocol, Address)>,
        is_in_cluster: bool,
    ) -> Result<Self, NodeError> {
        let known = settings_of(settings)?;
        if !known.is_insecure {
            known.listeners.iter().try_for_each(reject_open_access)?;
        }
        let defaults = defaults.into_iter().map(|(protocol, address)| {
            let listener = settings.listener(
                protocol,
                NamedAddress {
                    name: None,
                    address,
                },
            );
            listener.map_err(|error| NodeError::usage(format!("{error}.")))
        });
        let defaults = defaults.collect::<Result<Vec<_>, _>>()?;
        let all: Vec<Listener> = known.listeners.iter().chain(&defaults).cloned().collect();
        let inter_broker = known.inter_broker_tls.as_ref().filter(|_| is_in_cluster);
        Ok(Self {
            certificates: Certificates::load(&all, inter_broker)?,
            jwks: JwksSource::of(settings, &all, known.is_insecure)?,
            login_hook: HookEndpoint::of(settings, &all, known.is_insecure)?.map(Arc::new),
            host_names: HostNames::new(settings, &host::host_name(), &known.listeners),
            listeners: known.listeners,
            defaults,
        })
    }

    /// Whether any listener authenticates its clients.
    pub(crate) fn has_logins(&self) -> bool {
        self.listeners
            .iter()
            .chain(&self.defaults)
            .any(|it| it.authenticates() || it.security.has_sasl())
    }

    /// Whether no Kafka or MQTT client is served without a login.
    pub(crate) fn requires_logins(&self) -> bool {
        let mut all = self.listeners.iter().chain(&self.defaults);
        all.all(|it| it.protocol == Protocol::Http || it.authenticates())
    }

    /// Whether any listener serves HTTP.
    pub(crate) fn has_http(&self) -> bool {
        let mut all = self.listeners.iter().chain(&self.defaults);
        all.any(|listener| listener.protocol == Protocol::Http)
    }

    /// Binds the HTTP listeners if `is_http`, and otherwise all the others.
    ///
    /// # Errors
    /// If a listener that is not on a default port cannot be bound.
    pub(crate) async fn bind(&self, is_http: bool) -> Result<(Vec<Socket>, Bound), NodeError> {
        let (mut sockets, mut bound) = (Vec::new(), Bound::default());
        let named = self.listeners.iter().map(|listener| (listener, true));
        let all = named.chain(self.defaults.iter().map(|listener| (listener, false)));
        for (listener, is_named) in all.filter(|(it, _)| (it.protocol == Protocol::Http) == is_http)
        {
            let addr = listener.address.addr();
            match self.certificates.net_of(listener).bind(&addr).await {
                Ok(socket) => {
                    let (listener, address) = (Arc::new(listener.clone()), socket.local_addr());
                    sockets.push((Arc::clone(&listener), socket));
                    bound.listeners.push(BoundListener { listener, address });
                }
                Err(error) if is_named => return Err(start_error::listen_failed(listener, &error)),
                Err(error) => {
                    let why = format!("cannot listen on {addr}: {error}");
                    bound.skipped.push((listener.protocol, why));
                }
            }
        }
        Ok((sockets, bound))
    }

    /// Replaces port 0 by the ports in `bound`, so that clients find the broker after a restart.
    pub(crate) fn keep_ports(&mut self, bound: &Bound) {
        for listener in &mut self.listeners {
            let mut all = bound.listeners.iter();
            if let Some(same) = all.find(|it| it.listener.name == listener.name) {
                listener.address.port = same.address.port();
            }
        }
    }
}

/// Rejects a listener that other machines can reach and that authenticates no one.
fn reject_open_access(listener: &Listener) -> Result<(), NodeError> {
    let (name, addr) = (&listener.name, listener.address.addr());
    // A name that does not resolve now may resolve to anything when it is bound.
    let is_local = || {
        let resolved =
            lookup_blocking(&addr, STARTUP_LIMIT).map(|found| found.addresses.into_iter());
        resolved.is_ok_and(|mut all| all.all(|one| members::is_loopback(&one.ip().to_string())))
    };
    if listener.authenticates() || is_local() {
        return Ok(());
    }
    Err(NodeError::usage(format!(
        "listener {name} on {addr} is not limited to loopback and has no authentication: anyone \
         who reaches the port could use the broker. Give it SASL (`highwater secure init` writes \
         the settings) without mqtt.allow.anonymous, or ssl.client.auth=required, or accept the \
         risk with --insecure (setting insecure=true)."
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_real_runtime::runtime;

    fn settings(pairs: &[(&str, &str)]) -> StaticSettings {
        StaticSettings::parse(pairs.iter().copied(), Default::default()).expect("they are valid")
    }

    #[test]
    fn a_default_port_applies_only_if_no_listener_is_named() {
        let ports = |pairs: &[_]| -> Vec<u16> {
            let defaults = defaults(&settings(pairs), 2).into_iter();
            defaults.map(|(_, address)| address.port).collect()
        };
        assert_eq!(ports(&[]), [1885, 9642]);
        assert_eq!(ports(&[("mqtt.listeners", "127.0.0.1:1")]), [9642]);
        assert_eq!(ports(&[("http.listeners", "127.0.0.1:1")]), [1885]);
        assert!(ports(&[("listeners", "127.0.0.1:1")]).is_empty());
    }

    #[test]
    fn a_listener_beyond_loopback_needs_authentication_or_insecure() {
        let is_accepted =
            |pairs: &[_]| ListenerPlan::new(&settings(pairs), Vec::new(), false).is_ok();
        for address in [
            "127.0.0.2:1",
            "localhost:1",
            "[::1]:1",
            "SASL_PLAINTEXT://:1",
        ] {
            assert!(is_accepted(&[("listeners", address)]), "{address}");
        }
        let anonymous = ("mqtt.allow.anonymous", "true");
        assert!(is_accepted(&[
            ("listeners", "SASL_PLAINTEXT://:1"),
            anonymous
        ]));
        assert!(!is_accepted(&[
            ("mqtt.listeners", "SASL_PLAINTEXT://:1"),
            anonymous
        ]));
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
        let bind = async |settings: StaticSettings, defaults| {
            ListenerPlan::new(&settings, defaults, false)?
                .bind(false)
                .await
        };
        let kafka = ("listeners", "127.0.0.1:0");
        let test = async {
            let bound = bind(settings(&[kafka]), vec![(Protocol::Mqtt, address.clone())]).await;
            let (_, bound) = bound.expect("the broker starts without MQTT");
            assert_eq!(bound.listeners.len(), 1);
            assert!(bound.skipped[0].1.contains("in use"));

            let named = settings(&[kafka, ("mqtt.listeners", &address.addr())]);
            let error = bind(named, Vec::new()).await.err().expect("an error");
            assert!(error.to_string().contains("--mqtt HOST:PORT"), "{error}");
        };
        runtime::on_core(test).expect("an event loop");
    }
}
