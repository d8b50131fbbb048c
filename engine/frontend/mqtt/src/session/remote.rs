//! What differs when the peer is another broker, to which this side has connected as a bridge.

use highwater_protocol_mqtt::topic;

use crate::mapping::as_topic_name;

/// The topic names of the two brokers differ by their prefixes.
#[derive(Debug, Default)]
pub(crate) struct Remote {
    pub(crate) local_prefix: String,
    pub(crate) remote_prefix: String,
    /// The bridge's subscriptions there, with the prefix. Its remote session may have older ones too.
    pub(crate) filters: Vec<String>,
    /// Source: MQTT 5, 3.2.2.3.5.
    pub(crate) is_retain_available: bool,
    /// The messages that were received and accepted, and those that were sent for the first time.
    pub(crate) received_count: u64,
    pub(crate) sent_count: u64,
}

impl Remote {
    /// The local name of the remote `name`; `None` if the bridge does not take it.
    pub(super) fn to_local<'b>(&self, name: &str, buffer: &'b mut String) -> Option<&'b str> {
        self.filters.iter().find(|it| topic::matches(it, name))?;
        replace_prefix(name, (&self.remote_prefix, &self.local_prefix), buffer)
    }

    /// The remote name of the local `name`; `None` if it has none.
    pub(super) fn to_remote<'b>(&self, name: &str, buffer: &'b mut String) -> Option<&'b str> {
        replace_prefix(name, (&self.local_prefix, &self.remote_prefix), buffer)
    }
}

fn replace_prefix<'b>(
    name: &str,
    (old, new): (&str, &str),
    buffer: &'b mut String,
) -> Option<&'b str> {
    buffer.clear();
    buffer.extend([new, name.strip_prefix(old)?]);
    as_topic_name(buffer.as_bytes())
}
