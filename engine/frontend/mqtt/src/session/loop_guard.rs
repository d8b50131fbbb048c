//! Keeps the messages of a bridge from going round in a loop, by the rule of [`ClusterPath`].
//!
//! Only MQTT 5 carries a path. Two Highwaters tell each other their cluster ids in CONNECT and CONNACK. Any
//! other broker is known by the bridge that leads to it.

use bytes::BytesMut;
use highwater_protocol_mqtt::{Properties, Property, Publish};
use highwater_record::{ClusterPath, crc};

use crate::mapping::checksum;

/// The user property with the sender's cluster id.
pub(crate) const CLUSTER_ID_PROPERTY: &str = "highwater.cluster.id";

const CLUSTER_ID_BYTES_MAX: usize = 128;

/// The two ends of one connection of a bridge.
#[derive(Debug)]
pub(crate) struct LoopGuard {
    own_id: String,
    remote_id: String,
    /// The CRC-32C of the remote topic name of the last received message; `None` if it begins a new path.
    received_name_crc: Option<u32>,
}

/// The cluster id among the `properties` of a CONNECT or a CONNACK, if it can be an entry of a path.
pub(crate) fn cluster_id_in(properties: Properties<'_>) -> Option<&str> {
    user_property(properties, CLUSTER_ID_PROPERTY)
        .filter(|id| (1..=CLUSTER_ID_BYTES_MAX).contains(&id.len()) && !id.contains([',', '#']))
}

impl LoopGuard {
    /// The guard of the bridge `name` in the cluster `own_id`, after a CONNACK with `properties`.
    pub(crate) fn new(own_id: &str, name: &str, properties: Properties<'_>) -> Self {
        Self {
            own_id: own_id.to_owned(),
            remote_id: cluster_id_in(properties)
                .map_or_else(|| format!("{own_id}/{name}"), str::to_owned),
            received_name_crc: None,
        }
    }

    /// The path of the local message `publish`; `None` if the message must not be sent.
    pub(super) fn path_to_send<'a>(&self, publish: &Publish<'a>) -> Option<ClusterPath<'a>> {
        self.open_path(publish, || checksum(publish.topic, publish.payload))
    }

    /// The properties with which `publish`, which has its remote name, leaves this cluster.
    pub(super) fn sent_properties(&self, publish: &Publish<'_>, path: ClusterPath<'_>) -> BytesMut {
        with_path(publish, path, &self.own_id)
    }

    /// Records the remote topic name of a message, before it gets its local one.
    pub(super) fn on_received(&mut self, name: &str) {
        self.received_name_crc = Some(crc::crc32c(name.as_bytes()));
    }

    /// Lets that message begin a new path, because it is a retained copy, which may return to its source.
    pub(super) fn on_copy(&mut self) {
        self.received_name_crc = None;
    }

    /// The properties with which that message is stored; `None` if it must be dropped.
    pub(super) fn received_properties(&self, publish: &Publish<'_>) -> Option<BytesMut> {
        let path = match self.received_name_crc {
            Some(name_crc) => self.open_path(publish, || crc::append(name_crc, publish.payload))?,
            None => ClusterPath::default(),
        };
        Some(with_path(publish, path, &self.remote_id))
    }

    /// Returns `None` if the message has left either end before.
    fn open_path<'a>(
        &self,
        publish: &Publish<'a>,
        checksum: impl FnOnce() -> u32,
    ) -> Option<ClusterPath<'a>> {
        let path = user_property(publish.properties, ClusterPath::HEADER)
            .and_then(|value| ClusterPath::parse(value.as_bytes()))
            .filter(|path| path.checksum() == Some(checksum()))
            .unwrap_or_default();
        (!path.closes_loop([&self.own_id, &self.remote_id])).then_some(path)
    }
}

/// The properties of `publish` with `path`, extended by `cluster`, in place of any other.
fn with_path(publish: &Publish<'_>, path: ClusterPath<'_>, cluster: &str) -> BytesMut {
    let (mut value, checksum) = (Vec::new(), checksum(publish.topic, publish.payload));
    path.put_extended(cluster, "", Some(checksum), &mut value);
    let value = str::from_utf8(&value).expect("its parts are text");
    let others = (publish.properties.into_iter())
        .filter(|it| !matches!(it, Property::UserProperty(ClusterPath::HEADER, _)));
    crate::mapping::encode_properties(
        others.chain([Property::UserProperty(ClusterPath::HEADER, value)]),
    )
}

/// The last value of the user property `name`.
fn user_property<'a>(properties: Properties<'a>, name: &str) -> Option<&'a str> {
    let values = properties
        .into_iter()
        .filter_map(|property| match property {
            Property::UserProperty(other, value) if other == name => Some(value),
            _ => None,
        });
    values.last()
}
