//! The address at which clients reach one listener of a broker.

/// The advertised address of one Kafka listener. Kafka: `Endpoint`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener's name, in upper case.
    pub listener: String,
    /// A host name or IP address, without brackets for IPv6.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Endpoint {
    /// The endpoint of the listener named `listener`.
    #[must_use]
    pub fn new(listener: &str, host: &str, port: u16) -> Self {
        Self {
            listener: listener.to_owned(),
            host: host.to_owned(),
            port,
        }
    }
}
