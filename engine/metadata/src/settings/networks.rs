//! A set of IP addresses, written as addresses and CIDR blocks.

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

use super::error::BadValue;
use super::kind::items;

/// The value of a setting such as `10.0.0.7,10.1.0.0/16,fd00::/8`. It may be empty.
#[derive(Clone, Debug, Default)]
pub struct Networks(Vec<IpNet>);

impl Networks {
    /// Whether `ip` is in the set. An IPv4-mapped address counts as its IPv4 address.
    #[must_use]
    pub fn contains(&self, ip: IpAddr) -> bool {
        self.0
            .iter()
            .any(|network| network.contains(&ip.to_canonical()))
    }
}

impl FromStr for Networks {
    type Err = BadValue;

    fn from_str(text: &str) -> Result<Self, BadValue> {
        let network = |item: &str| match item.parse::<IpAddr>() {
            Ok(ip) => Ok(ip.to_canonical().into()),
            Err(_) => item.parse().map_err(|_| BadValue::Syntax {
                expected: "IP addresses or CIDR blocks, such as 10.0.0.7,10.1.0.0/16",
            }),
        };
        items(text).map(network).collect::<Result<_, _>>().map(Self)
    }
}
