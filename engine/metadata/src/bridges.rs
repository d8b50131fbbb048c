//! The definitions in the setting `mqtt.bridges`. Specified in `docs/users/mqtt-bridge.md`.
//!
//! ```text
//! bridges = bridge, bridge, ...
//! bridge  = NAME mqtt[s]://HOST[:PORT] KEY=VALUE ... [and KEY=VALUE ...] ...
//! ```
//! The word `and` starts a further group of filters, with its own prefixes and QoS.
//! In a value, `%20`, `%2C` and `%25` stand for a space, a comma and `%`.

mod topics;

use std::str::FromStr;

use highwater_types::{ClusterLevel, Link, LinkId, SiteKey};

use crate::mapping::{filter, unescape};
pub use topics::BridgeTopic;
use topics::TopicGroup;

/// Kafka's protocol limits a setting to 32,767 bytes.
const TEXT_BYTES_MAX: usize = 16 << 10;
const NAME_BYTES_MAX: usize = 64;

/// Precedes the name of a link in that of the bridge for its commands. No other bridge can have it.
pub const LINK_BRIDGE_PREFIX: &str = "link/";

/// A connection to another MQTT broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BridgeDefinition {
    /// Unique in the cluster.
    pub name: String,
    /// `HOST:PORT`.
    pub address: String,
    /// Whether the scheme is `mqtts`.
    pub has_tls: bool,
    /// The `HOST:PORT` of further brokers, which are tried in turn.
    pub fallbacks: Vec<String>,
    /// Whether the bridge stays with a fallback when `address` is reachable again.
    pub is_round_robin: bool,
    /// 3 for MQTT 3.1, 4 for 3.1.1, or 5; `None` negotiates it.
    pub protocol_level: Option<u8>,
    /// Whether to try mosquitto's bridge flag before MQTT 5.
    pub tries_private: bool,
    /// The sessions that each connection starts clean.
    pub clean_session: Sides,
    /// Whether the default limits delete what the bridge has not sent, so that no publisher waits for it.
    pub drops_oldest: bool,
    /// Whether a message that either side rejects is dropped, so that later ones do not wait.
    pub drops_rejected: bool,
    /// Where the state of the connection is published.
    pub notifications: Sides,
    /// The topic name for that; `None` derives it from the client id.
    pub notification_topic: Option<String>,
    /// Whether sent messages keep their RETAIN flag.
    pub sends_retain_flag: bool,
    /// Whether each connection sends the retained messages that the remote broker may lack.
    pub resends_retained: bool,
    /// How many seconds each of the two waits for the remote broker's messages may take before that.
    pub resync_timeout_s: u16,
    /// Larger packets are dropped instead of sent.
    pub packet_bytes_max: usize,
    /// Whether some topic name is both sent and received.
    pub has_two_way_names: bool,
    /// The highest QoS of all topics.
    pub qos: u8,
    /// The keep alive in seconds, at least 1.
    pub keep_alive_s: u16,
    /// How many sent messages may be unacknowledged, at least 1.
    pub in_flight_max: u16,
    /// What is sent. The first topic that matches a name decides its remote name.
    pub outbound: Vec<BridgeTopic>,
    /// What is received, likewise.
    pub inbound: Vec<BridgeTopic>,
    /// The user whose ACLs and quotas apply here; `None` is anonymous.
    pub local_user: Option<String>,
    /// The client id at the remote broker; `None` derives it from the cluster id and the name.
    pub client_id: Option<String>,
    /// The user name at the remote broker.
    pub user: Option<String>,
    /// The file with its password. All files are in `mqtt.bridge.files.dir`.
    pub password_file: Option<String>,
    /// The trusted CAs; `None` for the system's.
    pub ca_file: Option<String>,
    /// The client certificate.
    pub cert_file: Option<String>,
    /// Its private key, unless `cert_file` has it.
    pub key_file: Option<String>,
    /// The protocol name that the TLS handshake offers by ALPN.
    pub alpn: Option<String>,
    /// The other `tls.` options.
    pub tls: BridgeTls,
    /// The link whose commands it takes, through that link's connection and with its rights.
    pub link: Option<LinkId>,
}

/// How a bridge verifies the remote broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BridgeTls {
    /// Whether it uses OpenSSL instead of rustls.
    pub uses_openssl: bool,
    /// Whether the certificate may name any host. Only with OpenSSL.
    pub accepts_any_host: bool,
}

/// The brokers to which an option applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sides {
    /// This cluster.
    pub local: bool,
    /// The remote broker.
    pub remote: bool,
}

/// A definition that the operator must correct. It repeats no value, which might be a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{part} of a bridge is invalid: {rule}")]
pub struct BridgeError {
    part: Box<str>,
    rule: &'static str,
}

/// Parses the whole setting.
///
/// # Errors
/// [`BridgeError`].
pub fn parse(text: &str) -> Result<Vec<BridgeDefinition>, BridgeError> {
    require(
        text.len() <= TEXT_BYTES_MAX,
        "the definition",
        "all together may have 16 KiB",
    )?;
    let mut all = Vec::<BridgeDefinition>::new();
    for one in text.split(',').filter(|entry| !entry.trim().is_empty()) {
        let new: BridgeDefinition = one.parse()?;
        require(
            all.iter().all(|other| other.name != new.name),
            "the name",
            "two bridges have the same one",
        )?;
        let is_same_client = |other: &BridgeDefinition| {
            other.client_id.is_some()
                && (&other.client_id, &other.address) == (&new.client_id, &new.address)
        };
        require(
            !all.iter().any(is_same_client),
            "client.id",
            "two bridges would take over each other's connection",
        )?;
        all.push(new);
    }
    Ok(all)
}

/// The client id at the remote broker of the bridge `name`, unless it has the option `client.id`.
#[must_use]
pub fn default_client_id(cluster_id: &str, name: &str) -> String {
    format!("highwater-{cluster_id}-{name}")
}

/// The valid setting `text`, in which each bridge with a remote session keeps the client id that it has
/// in the cluster `cluster_id`.
#[must_use]
pub fn with_client_ids(text: &str, cluster_id: &str) -> String {
    let pinned = text
        .split(',')
        .map(|one| match one.parse::<BridgeDefinition>() {
            Ok(bridge) if bridge.client_id.is_none() && bridge.has_remote_session() => {
                format!(
                    "{one} client.id={}",
                    default_client_id(cluster_id, &bridge.name)
                )
            }
            _ => one.to_owned(),
        });
    Vec::from_iter(pinned).join(",")
}

/// The cluster level from which the valid setting `text` may be stored.
pub(crate) fn level_of(text: &str) -> ClusterLevel {
    let mut words = text.split_whitespace();
    if words.any(|word| word.starts_with("drop.oldest=") || word.starts_with("drop.rejected=")) {
        ClusterLevel::KNOWN_READERS
    } else {
        ClusterLevel::FIRST
    }
}

impl FromStr for BridgeDefinition {
    type Err = BridgeError;

    fn from_str(text: &str) -> Result<Self, BridgeError> {
        let mut words = text.split_whitespace();
        let name = words.next().unwrap_or_default().to_owned();
        let rule = "it comes first, and has 1 to 64 of a-z, A-Z, 0-9, '.', '_' and '-'";
        require(is_valid_name(&name), "the name", rule)?;
        let rule = "the name must be followed by mqtt://HOST:PORT or mqtts://HOST:PORT";
        let (address, has_tls) = words
            .next()
            .and_then(parse_url)
            .ok_or_else(|| error("the address", rule))?;
        let mut bridge = Self {
            has_tls,
            ..Self::new(name, address)
        };
        let words = Vec::from_iter(words);
        for options in words.split(|word| *word == "and") {
            let mut group = TopicGroup::default();
            for option in options {
                let (key, value) = option
                    .split_once('=')
                    .ok_or_else(|| error("an option", "write KEY=VALUE"))?;
                let value = unescape(value);
                check_value(key, &value)?;
                if !group.set(key, &value)? {
                    bridge.set(key, value)?;
                }
            }
            let (outbound, inbound) = group.finish()?;
            bridge.outbound.extend(outbound);
            bridge.inbound.extend(inbound);
        }
        bridge.finish()
    }
}

impl BridgeDefinition {
    /// The bridge that takes the commands of `link`, if that has `--down`.
    #[must_use]
    pub fn of_link(link: &Link) -> Option<Self> {
        let topic = |filter: &String| BridgeTopic {
            filter: filter.clone(),
            qos: 2,
            ..BridgeTopic::default()
        };
        let definition = &link.definition;
        (!definition.down().is_empty()).then(|| Self {
            protocol_level: Some(5),
            qos: 2,
            inbound: definition.down().iter().map(topic).collect(),
            client_id: Some(SiteKey::client_id(link.id)),
            link: Some(link.id),
            ..Self::new(
                format!("{LINK_BRIDGE_PREFIX}{}", definition.name),
                definition.bootstrap.join(","),
            )
        })
    }

    /// A bridge with the default options, and no filters.
    fn new(name: String, address: String) -> Self {
        Self {
            name,
            address,
            tries_private: true,
            sends_retain_flag: true,
            resends_retained: true,
            resync_timeout_s: 30,
            packet_bytes_max: usize::MAX,
            keep_alive_s: 30,
            in_flight_max: u16::MAX,
            ..Self::default()
        }
    }

    /// Whether the remote broker keeps a session for the bridge.
    #[must_use]
    pub fn has_remote_session(&self) -> bool {
        !self.clean_session.remote && (!self.inbound.is_empty() || self.qos == 2)
    }

    /// Whether the default limits keep what the bridge has not sent.
    #[must_use]
    pub fn keeps_backlog(&self) -> bool {
        !self.drops_oldest && !self.clean_session.local
    }

    fn set(&mut self, key: &str, value: String) -> Result<(), BridgeError> {
        let number = || {
            value
                .parse()
                .ok()
                .filter(|value| *value > 0)
                .ok_or_else(|| error(key, "it must be from 1 to 65535"))
        };
        match (key, &*value) {
            ("keep.alive.seconds", _) => self.keep_alive_s = number()?,
            ("max.inflight.messages", _) => self.in_flight_max = number()?,
            ("resync.timeout.seconds", _) => self.resync_timeout_s = number()?,
            ("max.packet.bytes", _) => {
                let len = value.parse().ok().filter(|len| *len > 0);
                self.packet_bytes_max = len.ok_or_else(|| error(key, "it must be at least 1"))?;
            }
            ("version", "3.1") => self.protocol_level = Some(3),
            ("version", "3.1.1") => self.protocol_level = Some(4),
            ("version", "5") => self.protocol_level = Some(5),
            ("version", _) => return Err(error(key, "it must be 5, 3.1.1 or 3.1")),
            ("fallback", _) => {
                let scheme = if self.has_tls { "mqtts" } else { "mqtt" };
                let url = parse_url(&format!("{scheme}://{value}"));
                let (address, _) = url.ok_or_else(|| error(key, "it must be HOST:PORT"))?;
                self.fallbacks.push(address);
            }
            ("drop.oldest", _) => self.drops_oldest = parse_bool(key, &value)?,
            ("drop.rejected", _) => self.drops_rejected = parse_bool(key, &value)?,
            ("round.robin", _) => self.is_round_robin = parse_bool(key, &value)?,
            ("try.private", _) => self.tries_private = parse_bool(key, &value)?,
            ("outgoing.retain", _) => self.sends_retain_flag = parse_bool(key, &value)?,
            ("resend.retained", _) => self.resends_retained = parse_bool(key, &value)?,
            ("clean.session", _) => self.clean_session = parse_sides(key, &value)?,
            ("notifications", _) => self.notifications = parse_sides(key, &value)?,
            ("notification.topic", _) => self.notification_topic = Some(value),
            ("local.user", _) => {
                require(
                    value.trim() == value,
                    key,
                    "it may not begin or end with a space",
                )?;
                self.local_user = Some(value);
            }
            ("client.id", _) => self.client_id = Some(value),
            ("user", _) => self.user = Some(value),
            ("password.file", _) => self.password_file = Some(value),
            ("ca.file", _) => self.ca_file = Some(value),
            ("cert.file", _) => self.cert_file = Some(value),
            ("key.file", _) => self.key_file = Some(value),
            ("tls.alpn", _) => {
                require(value.len() <= 255, key, "it may have 255 bytes")?;
                self.alpn = Some(value);
            }
            ("tls.provider", "openssl") => self.tls.uses_openssl = true,
            ("tls.provider", _) => return Err(error(key, "it must be openssl, or be omitted")),
            ("tls.verify.hostname", _) => {
                self.tls.accepts_any_host = !parse_bool(key, &value)?;
                self.tls.uses_openssl |= self.tls.accepts_any_host;
            }
            _ => {
                let rule = "there is no such option; docs/users/mqtt-bridge.md lists them";
                return Err(error(key, rule));
            }
        }
        Ok(())
    }

    fn check_tls(&self) -> Result<(), BridgeError> {
        require(
            self.has_tls || !self.tls.uses_openssl && self.alpn.is_none(),
            "the address",
            "the tls. options need mqtts://",
        )?;
        require(
            self.ca_file.is_some() || !self.tls.accepts_any_host,
            "tls.verify.hostname",
            "false needs ca.file, because anyone can get a certificate from the system's CAs",
        )
    }

    /// Checks the combination of the options, and derives the fields that sum up the topics.
    fn finish(mut self) -> Result<Self, BridgeError> {
        let topics = self.outbound.iter().chain(&self.inbound);
        self.qos = topics.map(|topic| topic.qos).max().unwrap_or_default();
        let is_sent = |local: String| {
            let mut sent = self.outbound.iter();
            sent.any(|topic| filter::overlaps(&local, &topic.filter))
        };
        let mut received = self.inbound.iter().map(BridgeTopic::target_filter);
        self.has_two_way_names = received.any(is_sent);
        let has_valid_topic = match (&self.notification_topic, &self.client_id) {
            (Some(name), _) => {
                !filter::is_reserved(name)
                    || filter::overlaps("$SYS/broker/connection/+/state", name)
            }
            (None, id) => id.as_ref().is_none_or(|id| !id.contains(['/', '+', '#'])),
        };
        require(
            has_valid_topic || self.notifications == Sides::default(),
            "notification.topic",
            "clients must be able to publish to it, and a client.id with /, + or # needs one",
        )?;
        require(
            self.user.is_some() || self.password_file.is_none(),
            "password.file",
            "it needs user=NAME",
        )?;
        require(
            self.cert_file.is_some() || self.key_file.is_none(),
            "key.file",
            "it needs cert.file",
        )?;
        require(
            self.has_tls || self.ca_file.is_none() && self.cert_file.is_none(),
            "the address",
            "ca.file and cert.file need mqtts://",
        )?;
        self.check_tls()?;
        Ok(self)
    }
}

/// The rules that the values of several options share.
fn check_value(key: &str, value: &str) -> Result<(), BridgeError> {
    let is_filter = matches!(key, "out" | "in" | "both");
    require(
        (is_filter || !value.is_empty()) && !value.contains(char::is_control),
        key,
        "it needs a printable value",
    )?;
    require(
        !key.ends_with(".file") || is_plain(value) && !value.starts_with('.'),
        key,
        "it must be the name of a file in mqtt.bridge.files.dir, without a path",
    )?;
    require(
        !(key.ends_with(".prefix") || key.ends_with(".topic")) || !value.contains(['+', '#']),
        key,
        "it must contain neither + nor #",
    )
}

fn parse_bool(key: &str, value: &str) -> Result<bool, BridgeError> {
    value
        .parse()
        .map_err(|_| error(key, "it must be true or false"))
}

fn parse_sides(key: &str, value: &str) -> Result<Sides, BridgeError> {
    let is_valid = matches!(value, "local" | "remote" | "both");
    require(is_valid, key, "it must be local, remote or both")?;
    Ok(Sides {
        local: value != "remote",
        remote: value != "local",
    })
}

/// Returns `HOST:PORT`, and whether the scheme has TLS.
fn parse_url(url: &str) -> Option<(String, bool)> {
    let (rest, has_tls, default_port) = match url.split_once("://")? {
        ("mqtt", rest) => (rest, false, 1883),
        ("mqtts", rest) => (rest, true, 8883),
        _ => return None,
    };
    Some((parse_address(rest, Some(default_port))?, has_tls))
}

/// Whether `name` can be that of a bridge or a link.
pub(crate) fn is_valid_name(name: &str) -> bool {
    is_plain(name) && name.len() <= NAME_BYTES_MAX
}

/// Returns `text` as `HOST:PORT`, if it is a valid address.
pub(crate) fn parse_address(text: &str, default_port: Option<u16>) -> Option<String> {
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, port.parse::<u16>().ok()?),
        None => (text, default_port?),
    };
    let address = format!("{host}:{port}");
    (port > 0 && (is_plain(host) || address.parse::<std::net::SocketAddr>().is_ok()))
        .then_some(address)
}

fn is_plain(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn require(holds: bool, part: &str, rule: &'static str) -> Result<(), BridgeError> {
    holds.then_some(()).ok_or_else(|| error(part, rule))
}

fn error(part: &str, rule: &'static str) -> BridgeError {
    BridgeError {
        part: part.into(),
        rule,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filters_are_relative_to_the_prefixes() {
        let all = parse("a mqtts://[::1] out=t/# both=x%20y remote.prefix=r/, b mqtt://h:1 in=#")
            .expect("it is valid");
        assert_eq!(all[0].address, "[::1]:8883");
        assert_eq!(described(&all[0].outbound), ["t/# r/t/# 1", "x y r/x y 1"]);
        assert_eq!(described(&all[0].inbound), ["r/x y x y 1"]);
    }

    #[test]
    fn each_group_of_filters_has_its_own_prefixes_and_qos() {
        let text =
            "a mqtt://h out=t qos=0 remote.prefix=r/ and in=t qos=2 local.prefix=l/ and out=u";
        let bridge: BridgeDefinition = text.parse().expect("it is valid");
        assert_eq!(described(&bridge.outbound), ["t r/t 0", "u u 1"]);
        assert_eq!(described(&bridge.inbound), ["t l/t 2"]);
        assert_eq!((bridge.qos, bridge.has_two_way_names), (2, false));
    }

    fn described(topics: &[BridgeTopic]) -> Vec<String> {
        let describe = |topic: &BridgeTopic| {
            format!("{} {} {}", topic.filter, topic.target_filter(), topic.qos)
        };
        topics.iter().map(describe).collect()
    }

    #[test]
    fn a_bad_definition_names_its_part() {
        for (text, part) in [
            ("mqtt://h out=a", "the name"),
            ("a mqtt://h out=a, a mqtt://i out=a", "the name"),
            ("a http://h out=a", "the address"),
            ("a mqtt://u:secret@h:1 out=a", "the address"),
            ("a mqtt://h out=a ca.file=c", "the address"),
            ("a mqtt://h out=a tls.provider=openssl", "the address"),
            (
                "a mqtts://h out=a tls.verify.hostname=false",
                "tls.verify.hostname",
            ),
            ("a mqtt://h", "the definition"),
            ("a mqtt://h out=a and qos=2", "the definition"),
            ("a mqtt://h both=a share.group=g", "share.group"),
            ("a mqtt://h out=a tls.alpn=mqtt", "the address"),
            ("a mqtt://h out=#/a", "out"),
            ("a mqtt://h in=$SYS/#", "a filter"),
            ("a mqtt://h out=a qos=3", "qos"),
            ("a mqtt://h out=a local.prefix=+/", "local.prefix"),
            ("a mqtt://h out=# local.prefix=p", "a filter"),
            ("a mqtt://h out= local.prefix=p", "a filter"),
            (
                "a mqtt://h out=a notifications=both client.id=#",
                "notification.topic",
            ),
            ("a mqtt://h out=a password=secret", "password"),
            (
                "a mqtt://h out=a user=u password.file=../p",
                "password.file",
            ),
        ] {
            assert_eq!(&*parse(text).expect_err(text).part, part, "{text}");
        }
    }
}
